//! `headwater secure`: creates the files of a secured cluster. It connects to nothing.

mod node;

use std::io;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use headwater_env::{Disk, Env};
use headwater_error::shell_word;
use headwater_security::ScramCredential;
use node::Node;
use serde_json::json;

use crate::failure::{Failure, print_to_stderr};
use crate::options::examples;
use crate::secrets::{Secrets, random_password};
use crate::session::Session;

/// Lists the nodes, one per line. The folder of a node has the number of its line.
const NODES_FILE: &str = "nodes.txt";
const SERVER_FILE: &str = "server.properties";

/// Create certificates and settings for a secured cluster
#[derive(Debug, Args)]
#[command(after_help = examples!(
    "headwater secure init --hosts a.example,b.example,c.example",
    "headwater secure add --hosts d.example",
    "headwater secure renew",
    "headwater secure revoke",
))]
pub(crate) struct Secure {
    #[command(subcommand)]
    action: Action,
    /// Directory of the files
    #[arg(long, global = true, value_name = "DIR", default_value = "headwater-security")]
    dir: PathBuf,
    /// Print the paths and commands as JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create everything that a new secured cluster needs
    ///
    /// Creates a certificate authority, a folder for each node with its certificate and settings, and a
    /// client.properties file for the administrator `admin`, who gets a random password. Only you can read the files.
    /// Prints the command that starts each node.
    ///
    /// Clients then need TLS and a password, and may only do what an ACL allows. Nodes use mutual TLS on a second port.
    #[command(after_help = examples!(
        "headwater secure init",
        "headwater secure init --hosts a.example,b.example,c.example",
        "headwater secure init --hosts localhost,localhost,localhost",
    ))]
    Init {
        /// The nodes, as HOST[:PORT[:NODE_PORT]], separated by commas. PORT is for clients, by default the first free
        /// one from 9092; NODE_PORT is for other nodes, by default 100 more
        #[arg(long, value_name = "HOST,...", value_delimiter = ',', default_value = "localhost")]
        hosts: Vec<String>,
    },
    /// Create the folders of new nodes for a running cluster
    #[command(after_help = examples!("headwater secure add --hosts d.example,e.example"))]
    Add {
        /// The new nodes, as for `init`
        #[arg(long, value_name = "HOST,...", value_delimiter = ',', required = true)]
        hosts: Vec<String>,
    },
    /// Issue new certificates for all nodes
    ///
    /// Replaces node.pem in the folder of each node. Copy it to the node, which loads it without a restart.
    /// Certificates are valid for 27 months, and their authority for ten years. The old ones stay valid until `revoke`.
    #[command(after_help = examples!("headwater secure renew --dir /etc/headwater"))]
    Renew,
    /// Make the nodes reject all certificates that `renew` has replaced, for example after a key has leaked
    ///
    /// Adds a revocation list to ca.pem in the folder of each node. Copy it to the node, which loads it once all running
    /// nodes use their new certificates, and then closes the connections that use an old one.
    #[command(after_help = examples!("headwater secure revoke --dir /etc/headwater"))]
    Revoke,
}

impl Secure {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Failure> {
        let (nodes, first_new) = match &self.action {
            Action::Init { hosts } => (self.init(&session.env, with_more(Vec::new(), hosts)?)?, 0),
            Action::Add { hosts } => {
                let (secrets, known) = self.open(&session.env)?;
                let first_new = known.len();
                let nodes = with_more(known, hosts)?;
                write_nodes(&secrets, &nodes, first_new, None).map_err(not_written)?;
                (nodes, first_new)
            }
            Action::Renew => {
                let (secrets, nodes) = self.open(&session.env)?;
                for (index, node) in nodes.iter().enumerate() {
                    let hosts = std::slice::from_ref(&node.host);
                    let had_certificate = secrets.renew(&folder(index), hosts).map_err(not_written)?;
                    if !had_certificate {
                        print_to_stderr(&format!(
                            "warning: `{}` had no certificate; to revoke the old one, append it to replaced.pem",
                            folder(index)
                        ));
                    }
                }
                print_to_stderr("the old keys still work; `headwater secure revoke` ends that");
                (nodes, 0)
            }
            Action::Revoke => {
                let (secrets, nodes) = self.open(&session.env)?;
                match secrets.revoke(&Vec::from_iter((0..nodes.len()).map(folder))).map_err(not_written)? {
                    0 => {
                        return Err(Failure::new("no certificate has been replaced")
                            .hint("run `headwater secure renew` first"));
                    }
                    count => print_to_stderr(&format!("revoked certificates: {count}")),
                }
                (nodes, 0)
            }
        };
        let changed: Vec<_> = nodes.iter().enumerate().skip(first_new).collect();
        session.print(if self.json { self.to_json(&changed) } else { self.instructions(&changed) }).await
    }

    fn init(&self, env: &Env, nodes: Vec<Node>) -> Result<Vec<Node>, Failure> {
        if Disk::REAL.read_dir(&self.dir).is_ok_and(|entries| !entries.is_empty()) {
            return Err(Failure::new(format!(
                "`{}` is not empty, and nothing in it was changed",
                self.dir.display()
            ))
            .hint("choose another directory with `--dir`; `headwater secure add` adds nodes to a cluster"));
        }
        let password = random_password(env);
        let credentials = ScramCredential::for_all_mechanisms(env, &password);
        let users: Vec<String> =
            credentials.iter().map(|credential| format!("{}:{credential}", Secrets::ADMIN)).collect();
        let servers: Vec<String> = nodes.iter().map(Node::address).collect();
        let secrets = Secrets::create(env, &self.dir).map_err(not_written)?;
        secrets.write_client_file(&servers.join(","), &password).map_err(not_written)?;
        write_nodes(&secrets, &nodes, 0, Some(&users.join(",\\\n  "))).map_err(not_written)?;
        print_to_stderr(&format!(
            "created `{}`; keep it safe, and do not copy ca-key.pem to the nodes",
            self.dir.display()
        ));
        Ok(nodes)
    }

    fn open(&self, env: &Env) -> Result<(Secrets, Vec<Node>), Failure> {
        let failed = |error| {
            Failure::new(format!("cannot read {error}"))
                .hint("`--dir` must be the directory that `headwater secure init` has created")
        };
        let secrets = Secrets::open(env, &self.dir).map_err(failed)?;
        let lines: Vec<String> =
            secrets.read(NODES_FILE).map_err(failed)?.lines().map(str::to_owned).collect();
        Ok((secrets, with_more(Vec::new(), &lines)?))
    }

    fn start_command(&self, index: usize) -> String {
        let config = quoted(&self.dir.join(folder(index)).join(SERVER_FILE));
        format!("headwater start --config-file {config} --data headwater-data-{}", index + 1)
    }

    /// Returns the next steps, in a form that can be pasted into a shell.
    fn instructions(&self, nodes: &[(usize, &Node)]) -> String {
        let step = |(index, node): &(usize, &Node)| {
            let host = &node.host;
            let folder = self.dir.join(folder(*index));
            match self.action {
                Action::Renew => format!("# Copy {} to {host}\n", quoted(&folder.join(Secrets::NODE_FILE))),
                Action::Revoke => format!("# Copy {} to {host}\n", quoted(&folder.join(Secrets::CA_FILE))),
                _ => format!(
                    "# On {host} ({}), with a copy of {}:\n{}\n",
                    node.ports(),
                    quoted(&folder),
                    self.start_command(*index)
                ),
            }
        };
        let mut text: String = nodes.iter().map(step).collect();
        if matches!(self.action, Action::Init { .. }) {
            let file = self.dir.join(Secrets::CLIENT_FILE);
            let file = quoted(&std::path::absolute(&file).unwrap_or(file));
            text += &format!(
                "# Then, as the administrator:\nexport HEADWATER_CLIENT_CONFIG_FILE={file}\nheadwater cluster status\n"
            );
        }
        text
    }

    fn to_json(&self, nodes: &[(usize, &Node)]) -> String {
        let describe = |(index, node): &(usize, &Node)| {
            let config = self.dir.join(folder(*index)).join(SERVER_FILE).display().to_string();
            json!({"address": node.address(), "node_address": node.node_address(), "config": config, "command": self.start_command(*index)})
        };
        let client_file = self.dir.join(Secrets::CLIENT_FILE).display().to_string();
        let ca_file = self.dir.join(Secrets::CA_FILE).display().to_string();
        let nodes: Vec<_> = nodes.iter().map(describe).collect();
        format!("{}\n", json!({"client_file": client_file, "ca_file": ca_file, "nodes": nodes}))
    }
}

fn with_more(mut nodes: Vec<Node>, hosts: &[String]) -> Result<Vec<Node>, Failure> {
    for host in hosts {
        nodes.push(Node::parse(host, &nodes).map_err(Failure::usage)?);
    }
    Ok(nodes)
}

/// Writes the folders of the nodes from `first_new` on. The list of nodes comes last, so it names only complete ones.
fn write_nodes(
    secrets: &Secrets,
    nodes: &[Node],
    first_new: usize,
    initial_users: Option<&str>,
) -> io::Result<()> {
    for (index, node) in nodes.iter().enumerate().skip(first_new) {
        secrets.issue(&folder(index), std::slice::from_ref(&node.host))?;
        secrets.write(
            &format!("{}/{SERVER_FILE}", folder(index)),
            &node.properties(index + 1, nodes, initial_users),
        )?;
    }
    secrets.write(NODES_FILE, &nodes.iter().map(|node| format!("{node}\n")).collect::<String>())
}

fn folder(index: usize) -> String {
    format!("node-{}", index + 1)
}

fn not_written(error: io::Error) -> Failure {
    Failure::new(format!("cannot write {error}"))
}

/// Quotes a path for the shell, if necessary.
fn quoted(path: &Path) -> String {
    shell_word(&path.to_string_lossy(), "PATH").into_owned()
}
