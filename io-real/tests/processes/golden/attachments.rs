//! A golden file of release 3, with an attachment of a message and an unused upload.

use std::os::unix::fs::PermissionsExt as _;

use serde_json::{Value, json};

use super::rows_on_disk::{node_on, start};
use super::{cluster_of, done, inspected, keep, sparse, tiny};
use crate::support::Folder;

/// Calls methods on a node whose store is its own admin port. Signing a URL needs no request.
fn serve(folder: &Folder, file: &str, cluster: &str) -> impl FnMut(&str, Value) -> Value + use<> {
    let (nodes, credentials) = (node_on(file, cluster), folder.path("s3"));
    std::fs::write(&credentials, "aws_access_key_id = a\naws_secret_access_key = b\n").unwrap();
    std::fs::set_permissions(&credentials, std::fs::Permissions::from_mode(0o600)).unwrap();
    let endpoint = format!("http://{}", nodes.port("a", 3));
    let section =
        format!("location = \"s3://chat\"\nendpoint = {endpoint:?}\ncredentials_file = {credentials:?}");
    nodes.edit(&["a"], "[storage]", &format!("[attachments]\n{section}\n[storage]"));
    let mut running = start(nodes);
    move |method, members| {
        let (_nodes, backend) = &mut running;
        backend.call(method, &members).unwrap().unwrap()
    }
}

#[test]
fn a_file_of_release_3_keeps_its_attachments() {
    let folder = Folder::new("attachments");
    let file = folder.unpacked("v2-attachments/data");
    done(&["moved", "--stopped-before-copying", &file]);
    let mut call = serve(&folder, &file, &cluster_of(&inspected(&file, None)));
    let id = call("history", json!({"room": "team", "from": 2}))["messages"][0]["body"].clone();
    let url = call("download", json!({"as": "ada", "room": "team", "attachment": id}))["url"].to_string();
    assert!(
        url.contains(&format!("/chat/1/{}?", id.as_str().unwrap())) && url.contains("image%2Fpng"),
        "{url}"
    );
}

/// See `golden/README.md`.
#[test]
#[ignore = "a generator of golden files for the current formats; it overwrites none"]
fn make_golden_file_of_attachments() {
    let folder = Folder::new("made-attachments");
    let file = folder.path("data");
    let mut call = serve(&folder, &file, &tiny(&file));
    call("room_create", json!({"room": "team", "members": ["ada"]}));
    let upload = json!({"as": "ada", "room": "team", "size": 7, "sha256": "ab".repeat(32), "content_type": "image/png"});
    let [id, _] = [(); 2].map(|()| call("upload", upload.clone())["attachment"].clone());
    call("publish", json!({"as": "ada", "room": "team", "body": id, "attachments": [id]}));
    // These put the rows into a checkpoint.
    (0..20).for_each(|number| drop(call("publish", json!({"room": "team", "body": number}))));
    drop(call);
    keep("v2-attachments/data.sparse", &sparse::pack(&std::fs::read(&file).unwrap()));
}
