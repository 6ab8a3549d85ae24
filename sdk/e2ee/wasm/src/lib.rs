//! A device for the TypeScript package. All values cross the boundary as JSON.

use tigerchat_e2ee::{Failure, Mls};
use wasm_bindgen::prelude::wasm_bindgen;

#[wasm_bindgen]
#[derive(Debug)]
pub struct Device(tigerchat_e2ee::Device<Mls>);

fn thrown(failure: Failure) -> String {
    serde_json::to_string(&failure).expect("it has no map")
}

/// The parser's message is left out, because it may quote a secret.
fn invalid(_: serde_json::Error) -> String {
    thrown(tigerchat_e2ee::Cause::ArgumentInvalid.into())
}

#[wasm_bindgen]
impl Device {
    #[wasm_bindgen(constructor)]
    pub fn open(user: &str, options: &str, records: &str) -> Result<Self, String> {
        let (options, records) = (
            serde_json::from_str(options).map_err(invalid)?,
            serde_json::from_str(records).map_err(invalid)?,
        );
        tigerchat_e2ee::Device::open(Mls::default(), user, options, records).map(Self).map_err(thrown)
    }

    pub fn handle(&mut self, now: f64, input: &str) -> Result<(), String> {
        serde_json::from_str(input).map(|input| self.0.handle(now as u64, input)).map_err(invalid)
    }

    pub fn poll(&mut self, now: f64) -> String {
        serde_json::to_string(&self.0.poll(now as u64)).expect("its keys are strings")
    }
}
