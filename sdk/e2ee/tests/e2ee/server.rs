//! A development cluster on free ports, with temporary data.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

pub(crate) struct Server {
    child: Child,
    pub(crate) address: String,
    pub(crate) folder: TempDir,
}

impl Server {
    pub(crate) fn start() -> Self {
        let (binary, folder) =
            (std::env::var("TIGERCHAT").expect("TIGERCHAT names the server"), tempfile::tempdir().unwrap());
        let flags = ["dev", "--port", "0", "--line-port", "0", "--log-level", "error", "--dir"];
        let child = Command::new(binary)
            .args(flags)
            .arg(folder.path().join("data"))
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut server = Self { child, address: String::new(), folder };
        let mut lines = BufReader::new(server.child.stdout.as_mut().unwrap()).lines();
        server.address = lines
            .find_map(|line| Some(line.unwrap().split_once("http://")?.1.trim_end_matches('/').into()))
            .unwrap();
        server
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).unwrap();
    }
}
