//! What `init` prints: the folders that it wrote, and the next steps.

use std::path::{Path, PathBuf};

use tigerchat_core::types::ClusterId;
use tigerchat_node::config::FILE_NAME;
use tigerchat_node::config::nodes::Node;

use super::certificates::AUTHORITY;
use super::{OPERATOR, template};

pub(crate) fn print_created(dir: &Path, cluster: ClusterId, nodes: &[Node]) {
    println!("Created cluster {cluster}. Each folder holds private keys: copy it over a secure channel.\n");
    print_folders(dir, nodes);
    let edges = nodes.iter().filter(|node| node.edge);
    let tokens: Vec<String> = edges.map(|node| quoted(&dir.join(&node.name).join("tokens"))).collect();
    println!("\n1. Create a first token:\n     tigerchat token ada --append-to {}", tokens.join(" "));
    println!("   Or a signed one, which expires and needs no tokens file:");
    println!("     tigerchat token ada --config {}", config_of(dir, OPERATOR));
    println!(
        "2. Copy each folder to its host, keeping the file modes (`scp -rp`), and start the node there:"
    );
    print_serve(dir, nodes);
    println!("3. The cluster begins when all its replicas run. Check it:");
    println!("     tigerchat ctl status --config {}", config_of(dir, OPERATOR));
    let authority = quoted(&dir.join(OPERATOR).join(AUTHORITY));
    println!(
        "4. Clients connect with TLS. They must trust {authority}, until you install certificates of your own."
    );
    println!("\nKeep a copy of each master.key elsewhere: a data file cannot be read without its key.");
}

pub(crate) fn print_added(dir: &Path, nodes: &[Node], tables: &str, updated: &[PathBuf]) {
    print_folders(dir, nodes);
    println!(
        "\n1. Every configuration of the cluster needs these lines. Add them on each host, and send SIGHUP to its node."
    );
    println!("{tables}");
    for path in updated {
        println!("   They were appended to {}.", path.display());
    }
    println!(
        "2. Copy the tokens file of a running node into each new folder. Copy the folder to its host, and start the node:"
    );
    print_serve(dir, nodes);
    let operator = config_of(dir, OPERATOR);
    for (step, replica) in (3..).zip(nodes.iter().filter_map(|node| Some(node.replica?.0))) {
        println!("{step}. Add replica {replica} to the shard, and make it a voter when it has caught up:");
        println!("     tigerchat standby --config {operator} --replica {replica}");
        println!("     tigerchat promote --config {operator} --replica {replica}");
        println!("   Or let it take the place of a lost one:");
        println!("     tigerchat replace-replica --config {operator} --lost ID --replica {replica}");
    }
}

/// The same for a cluster with a directory, which tells the other nodes. With `has_edges`, it lists the new edges already.
pub(crate) fn print_added_to_directory(dir: &Path, nodes: &[Node], has_edges: bool, standby: Option<&str>) {
    print_folders(dir, nodes);
    println!(
        "\n1. Copy each new folder to its host, with the tokens file of a running node if you use static tokens. Start it:"
    );
    print_serve(dir, nodes);
    let operator = config_of(dir, OPERATOR);
    if let Some(region) = standby {
        println!("2. Add the nodes as the standby region. It then copies every shard:");
        return println!("     tigerctl region add {region} --config {operator}");
    }
    for (step, node) in (2..).zip(nodes.iter().filter(|node| node.replica.is_some() || !has_edges)) {
        let effect = if node.replica.is_some() {
            "The balancer then moves replicas to it"
        } else {
            "The nodes then trust it"
        };
        println!("{step}. Add {} to the directory. {effect}:", node.name);
        println!("     tigerctl node add {} --config {operator}", node.name);
    }
}

fn print_folders(dir: &Path, nodes: &[Node]) {
    let folder = |node: &Node| format!("{}/", dir.join(&node.name).display());
    let width = nodes.iter().map(|node| folder(node).chars().count()).max().unwrap_or(0);
    for node in nodes {
        let purpose = match (template::ports(node), node.replica) {
            (Some([peers, clients, _]), Some(replica)) => {
                format!("replica {} at {peers}, edge at {clients}", replica.0)
            }
            (Some([_, clients, _]), None) => format!("edge at {clients}"),
            (None, _) => "for operator commands; keep it off the nodes".into(),
        };
        println!("  {:width$}  {purpose}", folder(node));
    }
}

fn print_serve(dir: &Path, nodes: &[Node]) {
    for node in nodes.iter().filter(|node| node.edge) {
        println!("     tigerchat serve --config {}", config_of(dir, &node.name));
    }
}

fn config_of(dir: &Path, node: &str) -> String {
    quoted(&dir.join(node).join(FILE_NAME))
}

/// A path as one word of a shell command.
fn quoted(path: &Path) -> String {
    let path = path.to_string_lossy();
    shlex::try_quote(&path).expect("an argument has no NUL byte").into_owned()
}
