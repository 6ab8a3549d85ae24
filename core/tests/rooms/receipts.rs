//! Receipts from an edge that reaches too few replicas.

use std::sync::Arc;

use serde_json::json;
use tigerchat_core::wire::receipt::ReceiptKey;

use super::{harness, team};
use crate::support::cluster::replica;

#[derive(Debug)]
struct BlankKey;

impl ReceiptKey for BlankKey {
    fn public_key(&self) -> [u8; 32] {
        [0; 32]
    }

    fn sign(&self, _: &[u8]) -> [u8; 64] {
        [0; 64]
    }
}

#[test]
fn a_receipt_asks_each_unreachable_replica_a_few_times_and_then_frees_its_read() {
    let (mut harness, key) = (harness(), Arc::new(BlankKey) as Arc<dyn ReceiptKey>);
    harness.cluster.nodes.iter_mut().flatten().for_each(|node| node.set_receipt_key(Some(&key)));
    let ((mut ada, _), edge) = (team(&mut harness), harness.edges[0].0);
    harness.cluster.cut.push((edge, replica(1)));
    let receipt = ada.ok(&mut harness, "receipt", json!({"room": "team"}));
    assert_eq!(receipt["signatures"].as_array().unwrap().len(), 2);

    harness.cluster.cut.push((edge, replica(2)));
    let began = harness.cluster.now.mono;
    assert_eq!(ada.error(&mut harness, "receipt", json!({"room": "team"})), "behind");
    assert_eq!(harness.cluster.now.mono.since(began).as_millis(), 2 * 3 * 150);
    assert_eq!(harness.edge(0).questions(), 0);
}
