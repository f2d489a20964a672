//! The certificates of a listener. Changed files are tried before they are used.
//!
//! ```text
//!  files ─► a handshake with itself ─► compared with the set in use ─► the other nodes ─► in use
//! ```
//!
//! A listener cannot know what its clients trust, or under which names they reach it. So the rule is: what works with
//! the set in use must also work with the new one. A restart skips this comparison.
//!
//! If both stores have changed and fail together, each is tried alone. Otherwise nodes that get a new authority and its
//! certificates at the same time would wait for each other forever.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use headwater_env::Env;
use headwater_env::sync::Mutex;
use headwater_error::{Explain, Explanation};
use headwater_macros::boxed;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConnection, Connection, Error, ServerConnection};
use tokio::sync::watch;
use x509_parser::oid_registry::OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER;
use x509_parser::parse_x509_certificate;

use super::{Stores, tls};
use crate::settings::{Given, Unread};
use crate::{ClientSecurity, ListenerSettings, ServerTls, ServerTlsStream, SettingsError, Tls, TlsStream};

/// Asks the other nodes whether they would work with a set, and returns why not.
pub type NodeCheck =
    dyn Fn(Arc<CertificateSet>) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send>> + Send + Sync;

/// A certificate and those of its issuers, in DER.
#[derive(Clone)]
pub struct Chain(pub Vec<Vec<u8>>);

/// The keys and the trust of a listener, which change with their files.
pub struct Certificates {
    env: Env,
    current: watch::Sender<Arc<CertificateSet>>,
    hosts: Mutex<BTreeSet<String>>,
    rejection: Mutex<Option<String>>,
    pub(super) for_users: Option<Tls>,
}

/// One version of a listener's key store and trust store.
pub struct CertificateSet {
    env: Env,
    settings: ListenerSettings,
    server: Arc<ServerTls>,
    /// A client with the same stores. It fails if there is nothing to trust.
    client: Result<Tls, SettingsError>,
    /// A client that accepts any certificate, so that a trial finds all defects and not only the first.
    trusting_client: Tls,
}

/// The outcome of a listener's handshake with itself.
struct Trial {
    chain: Chain,
    name: Result<(), Explanation>,
    trust: Result<(), Explanation>,
    /// Whether the listener accepts its own certificate from a client.
    as_client: Result<(), Explanation>,
}

impl Certificates {
    pub(super) fn load(env: &Env, settings: &ListenerSettings) -> Result<Self, SettingsError> {
        let set = CertificateSet::load(env, settings, settings.read_stores(env, None))?;
        let for_users = set.settings.tls_for_users(env).ok();
        Ok(Self {
            env: env.clone(),
            current: watch::Sender::new(Arc::new(set)),
            hosts: Mutex::default(),
            rejection: Mutex::default(),
            for_users,
        })
    }

    /// Returns the set in use.
    pub fn current(&self) -> Arc<CertificateSet> {
        Arc::clone(&self.current.borrow())
    }

    /// Returns the TLS for a new connection.
    pub fn server(&self) -> Arc<ServerTls> {
        Arc::clone(&self.current.borrow().server)
    }

    /// Adds a name at which clients may reach the listener. A new certificate must not lose it.
    pub fn add_host(&self, host: &str) {
        self.hosts.lock().insert(host.to_owned());
    }

    /// Returns why the files are not in use, if they are not.
    pub fn rejection(&self) -> Option<String> {
        self.rejection.lock().clone()
    }

    /// Uses the files if they have changed and pass all checks. Returns whether the set in use has changed.
    ///
    /// Files that `leader` also uses change only when it has accepted them.
    #[boxed]
    pub async fn reload(&self, leader: Option<&Self>, nodes: Option<&NodeCheck>) -> bool {
        let old = self.current();
        let leader = leader.map(Self::current);
        let own = Arc::clone(&old);
        let read = move || own.settings.read_stores(&own.env, leader.as_ref().map(|set| &set.settings));
        let [keys, trust] = self.env.blocking(read).await;
        let [old_keys, old_trust] = old.settings.stores.clone();
        let candidates = match (keys == old_keys, trust == old_trust) {
            (true, true) => Vec::new(),
            (false, false) => vec![[keys.clone(), trust.clone()], [old_keys, trust], [keys, old_trust]],
            _ => vec![[keys, trust]],
        };
        let mut rejection = None;
        for stores in candidates {
            match self.try_stores(stores, nodes).await {
                Ok(()) => {
                    // If only one of two changed stores was accepted, the next reload tries the other one again.
                    *self.rejection.lock() = None;
                    return true;
                }
                Err(why) => rejection = rejection.or(Some(why)),
            }
        }
        *self.rejection.lock() = rejection;
        false
    }

    async fn try_stores(&self, stores: Stores, nodes: Option<&NodeCheck>) -> Result<(), String> {
        let old = self.current();
        let hosts = self.hosts.lock().clone();
        let load = move || {
            let new = CertificateSet::load(&old.env, &old.settings, stores).map_err(|error| error.0)?;
            new.check_replaces(&old, None)?;
            for host in &hosts {
                new.check_replaces(&old, Some(host))?;
            }
            Ok::<_, String>((new.settings.tls_for_users(&new.env), Arc::new(new)))
        };
        let (for_users, new) = self.env.blocking(load).await?;
        if let Some(check) = nodes {
            check(Arc::clone(&new)).await?;
        }
        if let Some(shared) = &self.for_users {
            shared.replace(&for_users.map_err(|error| error.0)?);
        }
        self.current.send_replace(new);
        Ok(())
    }

    /// Waits until the trust store no longer accepts the certificate of a connected client.
    #[boxed]
    pub async fn distrusted(&self, chain: &Chain) {
        let is_distrusted = |set: &Arc<CertificateSet>| {
            let der = chain.der();
            let Some((own, others)) = der.split_first() else { return false };
            set.server.verifier.verify_client_cert(own, others, set.now()).is_err()
        };
        // Cannot fail: `self` owns the sender.
        drop(self.current.subscribe().wait_for(is_distrusted).await);
    }
}

impl CertificateSet {
    fn load(env: &Env, settings: &ListenerSettings, stores: Stores) -> Result<Self, SettingsError> {
        let settings = ListenerSettings { stores, ..settings.clone() };
        let server = Arc::new(ServerTls::read(env, &settings)?);
        let mut trusting = settings.tls_settings();
        let key = "enable.ssl.certificate.verification";
        trusting.put(key, Given::new(key, "false"));
        let client = Tls::for_brokers(env, &mut settings.tls_settings());
        Ok(Self {
            env: env.clone(),
            server,
            client,
            trusting_client: Tls::for_brokers(env, &mut trusting)?,
            settings,
        })
    }

    /// Returns how a node with this set connects to others. Blocks for some milliseconds.
    ///
    /// # Errors
    /// If it has no credentials for that.
    pub fn load_client(&self) -> Result<ClientSecurity, SettingsError> {
        self.settings.load_client(&self.env)
    }

    /// Tries the set as a server at `host`, and returns the chain that it sends. With `as_node`, a node with the same
    /// stores must be able to connect, as in Kafka.
    ///
    /// # Errors
    /// What is wrong, and what to do.
    pub fn check(&self, host: Option<&str>, as_node: bool) -> Result<Chain, Explanation> {
        let Trial { chain, name, trust, as_client } = self.trial(host)?;
        if as_node {
            trust.and(as_client)?;
        }
        name.map(|()| chain)
    }

    /// Checks that a client with this trust store accepts the chain of a server, whatever its names.
    ///
    /// # Errors
    /// Why it does not.
    pub fn check_trusts(&self, chain: &Chain) -> Result<(), Explanation> {
        self.client.as_ref().map_err(Explain::explain)?.parts().trust.check_chain(&chain.der(), self.now())
    }

    /// Returns whether a node is the same principal with both sets. Blocks for some milliseconds.
    pub fn has_principal_of(&self, other: &Self) -> bool {
        let subject = |set: &Self| {
            let (chain, _) = set.handshake(None).ok()?;
            let (_, parsed) = parse_x509_certificate(chain.0.first()?).ok()?;
            Some(parsed.subject().to_string())
        };
        self.settings.protocol.has_sasl() || subject(self) == subject(other)
    }

    fn check_replaces(&self, old: &Self, host: Option<&str>) -> Result<(), Explanation> {
        let expiry = self.server.expiry();
        if expiry.valid_ms.end < self.env.wall_ms() && expiry != old.server.expiry() {
            return Err(
                format!("`{}` in its chain expired on {}", expiry.subject, expiry.date).with_hint("renew it")
            );
        }
        let after = self.trial(host)?;
        let Ok(before) = old.trial(host) else { return Ok(()) };
        let was_trusted = before.trust.is_ok();
        // A node only presents its certificate to its own listener if that has SASL and requires one. The listener
        // between nodes is the exception, but it has further checks.
        let is_own_client = self.settings.protocol.has_sasl() && self.settings.requires_certificate();
        for (has_worked, outcome) in [
            (before.name.is_ok(), &after.name),
            (was_trusted, &after.trust),
            (is_own_client && before.as_client.is_ok(), &after.as_client),
        ] {
            if has_worked {
                outcome.clone()?;
            }
        }
        let is_public = || {
            let Ok(system) = Tls::for_brokers(&self.env, &mut Unread::default()) else { return false };
            system.parts().trust.check_chain(&after.chain.der(), self.now()).is_ok()
        };
        let has_same_issuer = || !before.chain.issuers().is_disjoint(&after.chain.issuers());
        let is_complete = !after.chain.lacks_intermediate_of(&before.chain);
        if old.check_trusts(&after.chain).is_ok()
            || (!was_trusted && ((is_complete && has_same_issuer()) || is_public()))
        {
            return Ok(());
        }
        if !is_complete {
            return Err("its chain lacks an intermediate certificate that it had before"
                .with_hint("use the full chain"));
        }
        Err("its certificate is from another CA, which clients may not trust"
            .with_hint("first add that CA to the trust stores, beside the old one, or else restart the node"))
    }

    /// Fails if no client at all could connect.
    fn trial(&self, host: Option<&str>) -> Result<Trial, Explanation> {
        let name = host.and_then(|host| ServerName::try_from(host.to_owned()).ok());
        let (chain, outcome) = self.handshake(name.clone()).map_err(|error| error.to_string())?;
        let as_client = outcome
            .map_err(|error| tls::explain(&error).between("a connection to itself fails, because ", ""));
        let der = chain.der();
        let Some(own) = der.first() else { return Err(as_client.err().unwrap_or_default()) };
        let is_for_servers = parse_x509_certificate(own).is_ok_and(|(_, parsed)| {
            parsed.extended_key_usage().ok().flatten().is_none_or(|usage| usage.value.server_auth)
        });
        if !is_for_servers {
            return Err("its certificate is not meant for servers"
                .with_hint("have it issued with the extended key usage `serverAuth`"));
        }
        let checks_name = self.client.as_ref().map_or(true, |client| client.parts().trust.checks_name);
        let has_name = |name: &ServerName<'_>| {
            ParsedCertificate::try_from(own)
                .and_then(|own| rustls::client::verify_server_name(&own, name))
                .is_ok()
        };
        let name = match name.filter(|name| checks_name && !has_name(name)) {
            Some(name) => Err(format!("its certificate is not valid for `{}`", name.to_str())
                .with_hint("have it issued with this subject alternative name")),
            None => Ok(()),
        };
        Ok(Trial { name, trust: self.check_trusts(&chain), as_client, chain: chain.clone() })
    }

    /// Connects to the listener in memory. Returns its chain, which is empty after an early failure, and the outcome.
    fn handshake(&self, name: Option<ServerName<'static>>) -> Result<(Chain, Result<(), Error>), Error> {
        let name = name.unwrap_or_else(|| std::net::Ipv4Addr::LOCALHOST.into());
        let config = Arc::clone(self.trusting_client.parts().connector.config());
        let mut client = Connection::from(ClientConnection::new(config, name)?);
        let mut server = Connection::from(ServerConnection::new(Arc::clone(self.server.acceptor.config()))?);
        let mut outcome = Ok(());
        while outcome.is_ok() && client.wants_write() {
            outcome = transfer(&mut client, &mut server).and_then(|()| transfer(&mut server, &mut client));
        }
        Ok((Chain::of(client.peer_certificates().unwrap_or_default()), outcome))
    }

    fn now(&self) -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_millis(self.env.wall_ms().try_into().unwrap_or(0)))
    }
}

fn transfer(from: &mut Connection, to: &mut Connection) -> Result<(), Error> {
    let mut bytes = Vec::new();
    let failed = |error: std::io::Error| Error::General(error.to_string());
    while from.wants_write() {
        from.write_tls(&mut bytes).map_err(failed)?;
    }
    let mut rest = &bytes[..];
    while !rest.is_empty() && to.read_tls(&mut rest).map_err(failed)? > 0 {
        to.process_new_packets()?;
    }
    Ok(())
}

impl Chain {
    /// Returns the chain of a connection's client, if it has sent one.
    pub fn of_client(stream: &ServerTlsStream) -> Option<Self> {
        stream.get_ref().1.peer_certificates().map(Self::of)
    }

    /// Returns the chain of a connection's server.
    pub fn of_server(stream: &TlsStream) -> Option<Self> {
        stream.get_ref().1.peer_certificates().map(Self::of)
    }

    fn of(certificates: &[CertificateDer<'_>]) -> Self {
        Self(certificates.iter().map(|certificate| certificate.to_vec()).collect())
    }

    fn der(&self) -> Vec<CertificateDer<'_>> {
        self.0.iter().map(|bytes| bytes.as_slice().into()).collect()
    }

    /// Returns whether an intermediate certificate of `old` is still needed, but no longer sent.
    fn lacks_intermediate_of(&self, old: &Self) -> bool {
        let names = |bytes: &Vec<u8>| {
            let (_, parsed) = parse_x509_certificate(bytes).ok()?;
            Some((parsed.subject().as_raw().to_vec(), parsed.issuer().as_raw().to_vec()))
        };
        let (subjects, issuers): (Vec<Vec<u8>>, Vec<Vec<u8>>) = self.0.iter().filter_map(names).unzip();
        old.0.iter().filter_map(names).any(|(subject, issuer)| {
            subject != issuer && issuers.contains(&subject) && !subjects.contains(&subject)
        })
    }

    /// Returns the name and the key id of each issuer. A lone self-signed certificate only has its name, because it may
    /// be renewed with another key.
    fn issuers(&self) -> BTreeSet<Vec<u8>> {
        let issuer = |bytes: &Vec<u8>| {
            let (_, parsed) = parse_x509_certificate(bytes).ok()?;
            let key = parsed.get_extension_unique(&OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER).ok()?;
            let is_self_signed = self.0.len() <= 1 && parsed.issuer() == parsed.subject();
            let key_id: &[u8] = match key {
                Some(key) if !is_self_signed => key.value,
                _ => &[],
            };
            Some([parsed.issuer().as_raw(), key_id].concat())
        };
        self.0.iter().filter_map(issuer).collect()
    }
}
