//! Replays the corpora of the fuzz targets for scripts and recipes.

#[expect(unreachable_pub, reason = "written for whoever compiles it")]
#[path = "../../fuzz/src/corpus.rs"]
mod corpus;
#[expect(unreachable_pub, reason = "the crate of the fuzz targets exports these functions")]
#[path = "../../fuzz/src/simulator.rs"]
mod simulator;

#[test]
fn every_corpus_input_passes_its_target() {
    for (name, target) in simulator::SIMULATOR_TARGETS {
        corpus::inputs(name).iter().for_each(|input| target(input));
    }
}
