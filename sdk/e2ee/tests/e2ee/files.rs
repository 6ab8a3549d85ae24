//! Encrypted attachments. The TypeScript package's tests read the same vector.

use data_encoding::HEXLOWER;
use serde_json::Value;
use tigerchat_client::Error::AttachmentMismatch;
use tigerchat_client::{Attachment, Commands as _, ErrorCode, HistoryQuery, NewFile};
use tigerchat_e2ee::Error;

use crate::client::open;
use crate::server::Server;

#[tokio::test]
async fn an_encrypted_room_refuses_a_plain_file() {
    let server = Server::start();
    let (client, ada) = open(&server, "ada").await;
    ada.create_room("team", &[]).await.unwrap();

    for file in [NewFile::new("secrets.env", "", "secret"), NewFile::new("", "text/plain", "secret")] {
        let error = client.upload("team", file).await.unwrap_err();
        assert_eq!(error.code(), Some(ErrorCode::RoomEncrypted));
    }
}

#[tokio::test]
async fn a_member_reads_a_file_and_the_vector_and_the_store_has_only_ciphertext() {
    let server = Server::start();
    let ((other, bob), (client, ada)) = (open(&server, "bob").await, open(&server, "ada").await);
    ada.create_room("team", &["bob"]).await.unwrap();
    let vector: Value = serde_json::from_str(include_str!("../golden/attachment-1.json")).unwrap();
    let [text, key, stored] = ["text", "key", "stored"].map(|name| vector[name].as_str().unwrap());
    let stored = NewFile::new("", "", HEXLOWER.decode(stored.as_bytes()).unwrap());
    let mut known = client.upload("team", stored).await.unwrap();
    assert!(ada.publish_files("team", 0, "", &[known.clone()]).await.is_err());
    known.key = Some(key.into());
    let file = NewFile::new("okapi.txt", "text/plain", text);
    let (own, again) =
        (ada.upload("team", file.clone()).await.unwrap(), ada.upload("team", file).await.unwrap());
    assert!(own.key != again.key && own.size == known.size);
    let seq = ada.publish_files("team", 0, "two files", &[own.clone(), known.clone()]).await.unwrap().seq;

    let entry = client.history("team", HistoryQuery::default()).await.unwrap().messages.pop().unwrap();
    let files = Attachment::all_in(&bob.decrypt("team", &entry).await.unwrap().unwrap().unwrap());
    assert_eq!(files, [own.clone(), known.clone()]);
    assert_eq!((&*own.name, &*own.content_type), ("okapi.txt", "text/plain"));
    for file in &files {
        assert_eq!(bob.download("team", seq, file).await.unwrap(), text.as_bytes());
    }
    let mut changed = own.clone();
    for key in [known.key, None] {
        changed.key = key;
        assert!(matches!(bob.download("team", seq, &changed).await, Err(Error::Client(AttachmentMismatch))));
    }
    let ciphertext = other.download("team", seq, &changed).await.unwrap();
    assert!(!String::from_utf8_lossy(&ciphertext).contains("encrypted once"));
    client.erase("team", seq).await.unwrap();
    let gone = client.download("team", seq, &changed).await.unwrap_err();
    assert_eq!(gone.code(), Some(ErrorCode::AttachmentUnknown));
}

#[tokio::test]
async fn a_forwarded_file_outlasts_the_removal_of_its_original() {
    let server = Server::start();
    let (client, ada) = open(&server, "ada").await;
    for room in ["team", "family"] {
        ada.create_room(room, &[]).await.unwrap();
    }
    let file = ada.upload("team", NewFile::new("plan.txt", "text/plain", "plan")).await.unwrap();
    let seq = ada.publish_files("team", 0, "look", std::slice::from_ref(&file)).await.unwrap().seq;
    let copy = ada.forward("team", seq, &file, "family").await.unwrap();
    let forwarded = ada.publish_files("family", 0, "", std::slice::from_ref(&copy)).await.unwrap().seq;

    ada.remove_attachment("team", seq, &file.id).await.unwrap();
    let edit = client.history("team", HistoryQuery::default()).await.unwrap().messages.pop().unwrap();
    let body = ada.decrypt("team", &edit).await.unwrap().unwrap().unwrap();
    assert_eq!(body, serde_json::json!({"text": "look", "attachments": []}));
    assert!(ada.download("team", seq, &file).await.is_err());
    assert_eq!(ada.download("family", forwarded, &copy).await.unwrap(), b"plan");
}
