//! Hosts as network namespaces on one bridge. They have no route to anything else.

use std::fs::{self, File};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

pub const HOSTS: [&str; 4] = ["a", "b", "c", "client"];
const SWITCH: &str = "switch";

pub struct Network {
    prefix: String,
    folder: TempDir,
}

pub fn ipv4(number: u8) -> IpAddr {
    Ipv4Addr::new(192, 0, 2, number).into()
}

pub fn ipv6(number: u8) -> IpAddr {
    Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, number.into()).into()
}

fn run(mut command: Command) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(
        output.status.success(),
        "{command:?}: {} (this test needs root)",
        String::from_utf8_lossy(&output.stderr)
    );
}

fn ip(arguments: &str) {
    let mut command = Command::new("ip");
    command.args(arguments.split(' '));
    run(command);
}

impl Network {
    /// Host n of [`HOSTS`] gets `ipv4(n + 1)` and `ipv6(n + 1)`. The calling thread, and all that it starts later, moves to the
    /// client's host.
    pub fn enter() -> Self {
        let network =
            Self { prefix: format!("tigerchat-{}", std::process::id()), folder: TempDir::new().unwrap() };
        let switch = network.namespace(SWITCH);
        ip(&format!("netns add {switch}"));
        ip(&format!("-n {switch} link add bridge0 up type bridge"));
        for (number, host) in (1..).zip(HOSTS) {
            let namespace = network.namespace(host);
            ip(&format!("netns add {namespace}"));
            ip(&format!(
                "-n {switch} link add port{number} master bridge0 up type veth peer name eth0 netns {namespace}"
            ));
            ip(&format!("-n {namespace} link set lo up"));
            ip(&format!("-n {namespace} link set eth0 up"));
            ip(&format!("-n {namespace} address add {}/24 dev eth0", ipv4(number)));
            ip(&format!("-n {namespace} address add {}/64 dev eth0 nodad", ipv6(number)));
        }
        network.set_name("a.test", ipv4(1));
        let client = File::open(format!("/run/netns/{}", network.namespace("client"))).unwrap();
        // SAFETY: the descriptor is open, and the calls change nothing but this thread's namespaces.
        let moved = unsafe {
            libc::setns(client.as_raw_fd(), libc::CLONE_NEWNET) == 0 && libc::unshare(libc::CLONE_NEWNS) == 0
        };
        assert!(moved, "{}", std::io::Error::last_os_error());
        let mut mount = Command::new("sh");
        mount
            .args(["-c", "mount --make-rslave / && mount --bind \"$0\" /etc/hosts"])
            .arg(network.hosts_file());
        run(mount);
        network
    }

    fn namespace(&self, host: &str) -> String {
        format!("{}-{host}", self.prefix)
    }

    fn hosts_file(&self) -> PathBuf {
        self.folder.path().join("hosts")
    }

    /// Makes `name` resolve to `address` on all hosts.
    pub fn set_name(&self, name: &str, address: IpAddr) {
        fs::write(self.hosts_file(), format!("127.0.0.1 localhost\n{address} {name}\n")).unwrap();
    }

    /// Gives a host another IPv4 address in place of the one that it has.
    pub fn renumber(&self, host: &str, address: IpAddr) {
        ip(&format!("-4 -n {} address flush dev eth0", self.namespace(host)));
        ip(&format!("-n {} address add {address}/24 dev eth0", self.namespace(host)));
    }

    /// The same command, to be run on a host.
    pub fn on(&self, host: &str, inner: &Command) -> Command {
        let mut command = Command::new("ip");
        command
            .args(["netns", "exec", &self.namespace(host)])
            .arg(inner.get_program())
            .args(inner.get_args());
        for (name, _) in inner.get_envs() {
            command.env_remove(name);
        }
        inner.get_current_dir().inspect(|folder| _ = command.current_dir(folder));
        command
    }

    /// Drops all packets of a host, without any answer, or stops doing so.
    pub fn black_hole(&self, host: &str, drops: bool) {
        const DROP: &str = "table inet hole { \
            chain input { type filter hook input priority 0; policy drop; }; \
            chain output { type filter hook output priority 0; policy drop; }; }";
        let mut nft = Command::new("nft");
        nft.arg(if drops { DROP } else { "delete table inet hole" });
        run(self.on(host, &nft));
    }

    /// A command that writes the packets of a TCP port to its standard output, as they cross the bridge.
    pub fn capture(&self, port: u16) -> Command {
        let mut tcpdump = Command::new("tcpdump");
        tcpdump.args(["-i", "bridge0", "-n", "-U", "-w", "-", "tcp", "port", &port.to_string()]);
        self.on(SWITCH, &tcpdump)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for host in HOSTS.into_iter().chain([SWITCH]) {
            let _ = Command::new("ip").args(["netns", "delete", &self.namespace(host)]).status();
        }
    }
}
