//! The `model` checker (I28, I53, I54, I66, I67, I68, I95, I96, I101, I126): every reply, refusal and push is one that the reference model
//! allows. The model judges during the run, because its workload chooses calls by the model's state.

use io_sim::observe::history::Violation;
use io_sim::observe::history::clients::{ClientEvent, ModelEvent};

use crate::checkers::{Checker, violated};

const NAME: &str = "model";

#[derive(Debug)]
pub(crate) struct Model;

impl Checker for Model {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        match event {
            ClientEvent::Model(ModelEvent::Violated(what)) => violated(NAME, what),
            _ => Ok(()),
        }
    }
}
