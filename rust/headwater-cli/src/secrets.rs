//! A directory with the certificate authority of a cluster and what it has issued. Only its owner can read it.

use std::io;
use std::path::{Path, PathBuf};

use headwater_env::real::private;
use headwater_env::{Disk, Env, crashsafe};
use headwater_security::Authority;

const FILE_BYTES_MAX: usize = 1 << 20;
/// Each character has five random bits.
const PASSWORD_CHARACTERS: usize = 28;
/// The names in every certificate, for clients on the node itself and for published ports of containers.
const LOCAL_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The files of `headwater secure`, and of `Broker(secure=True)` in Python. All calls block.
pub struct Secrets {
    env: Env,
    directory: PathBuf,
    authority: Authority,
    /// The certificate of the authority.
    certificate: String,
}

impl Secrets {
    /// The name of the administrator.
    pub const ADMIN: &str = "admin";
    /// The file with the certificate of the authority.
    pub const CA_FILE: &str = "ca.pem";
    /// The file with the settings of the administrator.
    pub const CLIENT_FILE: &str = "client.properties";
    /// The file with the key and the certificate of a node.
    pub const NODE_FILE: &str = "node.pem";
    const CA_KEY_FILE: &str = "ca-key.pem";
    /// The certificates that `renew` has replaced, without their keys.
    const REPLACED_FILE: &str = "replaced.pem";
    /// The revocation list. The trust store of each node has a copy.
    const REVOKED_FILE: &str = "revoked.pem";

    /// Creates the directory, if necessary, and a new authority in it.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn create(env: &Env, directory: &Path) -> io::Result<Self> {
        crashsafe::create_private_dir(&Disk::REAL, directory).map_err(at(directory))?;
        let (authority, certificate) = Authority::create(env.wall_ms()).map_err(io::Error::other)?;
        let secrets = Self { env: env.clone(), directory: directory.to_owned(), authority, certificate };
        secrets.write(Self::CA_FILE, &secrets.certificate)?;
        secrets.write(Self::CA_KEY_FILE, &secrets.authority.key())?;
        Ok(secrets)
    }

    /// Opens the authority in a directory.
    ///
    /// # Errors
    /// `NotFound` if there is none.
    pub fn open(env: &Env, directory: &Path) -> io::Result<Self> {
        let key = directory.join(Self::CA_KEY_FILE);
        let authority = Authority::from_key(&read(&key)?).map_err(io::Error::other).map_err(at(&key))?;
        let certificate = read(&directory.join(Self::CA_FILE))?;
        Ok(Self { env: env.clone(), directory: directory.to_owned(), authority, certificate })
    }

    /// Writes a new key and certificate for `hosts` into `folder`, with a copy of the authority's certificate.
    ///
    /// # Errors
    /// If a host name is invalid, or a file cannot be written.
    pub fn issue(&self, folder: &str, hosts: &[String]) -> io::Result<()> {
        let local = LOCAL_NAMES.into_iter().map(str::to_owned).filter(|name| !hosts.contains(name));
        let names: Vec<String> = hosts.iter().cloned().chain(local).collect();
        let issued = self.authority.issue(&names, self.env.wall_ms()).map_err(io::Error::other)?;
        let path = self.directory.join(folder);
        crashsafe::create_private_dir(&Disk::REAL, &path).map_err(at(&path))?;
        self.write_trust_store(folder)?;
        self.write(&format!("{folder}/{}", Self::NODE_FILE), &issued)
    }

    /// Like [`issue`](Self::issue), but first records the current certificate for [`revoke`](Self::revoke). Returns
    /// whether the folder had one.
    pub(crate) fn renew(&self, folder: &str, hosts: &[String]) -> io::Result<bool> {
        let current = self.certificate_in(folder)?;
        self.write(Self::REPLACED_FILE, &(self.read_if_present(Self::REPLACED_FILE)? + &current))?;
        self.issue(folder, hosts)?;
        Ok(!current.is_empty())
    }

    /// Revokes all replaced certificates in the trust stores of `folders`, and returns their number.
    pub(crate) fn revoke(&self, folders: &[String]) -> io::Result<usize> {
        let replaced = self.read_if_present(Self::REPLACED_FILE)?;
        if replaced.is_empty() {
            return Ok(0);
        }
        let current: String =
            folders.iter().map(|folder| self.certificate_in(folder)).collect::<io::Result<_>>()?;
        let (list, count) =
            self.authority.revoke(&replaced, &current, self.env.wall_ms()).map_err(io::Error::other)?;
        self.write(Self::REVOKED_FILE, &list)?;
        for folder in folders {
            self.write_trust_store(folder)?;
        }
        Ok(count)
    }

    fn certificate_in(&self, folder: &str) -> io::Result<String> {
        let text = self.read_if_present(&format!("{folder}/{}", Self::NODE_FILE))?;
        Ok(text.find("-----BEGIN CERTIFICATE").map_or("", |start| &text[start..]).to_owned())
    }

    fn write_trust_store(&self, folder: &str) -> io::Result<()> {
        let text = self.certificate.clone() + &self.read_if_present(Self::REVOKED_FILE)?;
        self.write(&format!("{folder}/{}", Self::CA_FILE), &text)
    }

    fn read_if_present(&self, name: &str) -> io::Result<String> {
        if Disk::REAL.exists(&self.directory.join(name))? { self.read(name) } else { Ok(String::new()) }
    }

    /// Writes the administrator's settings in the format of the Java client. The file needs no other one.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn write_client_file(&self, servers: &str, password: &str) -> io::Result<()> {
        let user = Self::ADMIN;
        // On Windows, the lines of a certificate end with a carriage return, which would end the setting.
        let certificate = Vec::from_iter(self.certificate.trim_end().lines()).join("\\n\\\n  ");
        let text = format!(
            "bootstrap.servers={servers}\n\
             security.protocol=SASL_SSL\n\
             sasl.mechanism=SCRAM-SHA-512\n\
             sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
             username=\"{user}\" password=\"{password}\";\n\
             ssl.truststore.type=PEM\n\
             ssl.truststore.certificates={certificate}\n"
        );
        self.write(Self::CLIENT_FILE, &text)
    }

    /// Returns the password in a file, after creating it if necessary.
    ///
    /// # Errors
    /// If the file cannot be read or written.
    pub fn password(&self, name: &str) -> io::Result<String> {
        if !Disk::REAL.exists(&self.directory.join(name))? {
            self.write(name, &random_password(&self.env))?;
        }
        self.read(name)
    }

    pub(crate) fn read(&self, name: &str) -> io::Result<String> {
        read(&self.directory.join(name))
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> io::Result<()> {
        let path = self.directory.join(name);
        private::write_file(&path, text.as_bytes()).map_err(at(&path))
    }
}

/// Returns a password that needs no quotes in any file or shell.
pub(crate) fn random_password(env: &Env) -> String {
    const ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
    let mut bytes = [0; PASSWORD_CHARACTERS];
    env.fill_random(&mut bytes);
    bytes.iter().map(|byte| char::from(ALPHABET[usize::from(*byte) % ALPHABET.len()])).collect()
}

fn read(path: &Path) -> io::Result<String> {
    let bytes = crashsafe::read_file(&Disk::REAL, path, FILE_BYTES_MAX).map_err(at(path))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Adds the path to an error.
fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("`{}`: {error}", path.display()))
}
