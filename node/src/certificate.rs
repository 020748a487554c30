//! The certificate that this node shows to clients of its API and of its kubelet's: one that can be replaced while they are served.

use std::sync::Arc;

use cluster::identity::NodeIdentity;
use parking_lot::RwLock;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, DistinguishedName, ServerConfig, SignatureScheme};

use crate::start::StartFailure;

fn failed(error: impl std::fmt::Display) -> StartFailure {
    StartFailure::Tls(error.to_string())
}

/// The present one.
#[derive(Debug)]
pub struct ShownCertificate {
    own: RwLock<Arc<CertifiedKey>>,
    /// Judges clients by the CAs that are believed at present.
    clients: RwLock<Arc<dyn ClientCertVerifier>>,
}

fn verifier(identity: &NodeIdentity) -> Result<Arc<dyn ClientCertVerifier>, StartFailure> {
    let provider = Arc::new(ring::default_provider());
    WebPkiClientVerifier::builder_with_provider(identity.roots()?, provider)
        .build()
        .map_err(failed)
}

fn certified(identity: &NodeIdentity) -> Result<Arc<CertifiedKey>, StartFailure> {
    let key = ring::default_provider().key_provider.load_private_key(identity.key()?);
    Ok(Arc::new(CertifiedKey::new(identity.chain(), key.map_err(failed)?)))
}

impl ShownCertificate {
    /// That of an identity.
    ///
    /// # Errors
    /// Its key cannot be used.
    pub fn new(identity: &NodeIdentity) -> Result<Arc<ShownCertificate>, StartFailure> {
        Ok(Arc::new(ShownCertificate {
            own: RwLock::new(certified(identity)?),
            clients: RwLock::new(verifier(identity)?),
        }))
    }

    /// Shows that of a renewed identity to all who connect from now on, and believes its CAs.
    ///
    /// # Errors
    /// Its key cannot be used; the earlier one is shown on.
    pub fn renew(&self, identity: &NodeIdentity) -> Result<(), StartFailure> {
        *self.own.write() = certified(identity)?;
        *self.clients.write() = verifier(identity)?;
        Ok(())
    }

    /// How a server speaks that shows it, and reads client certificates of the cluster's CA where a client has one.
    ///
    /// # Errors
    /// The CA's certificate cannot be used.
    pub fn server(self: &Arc<Self>, identity: &NodeIdentity) -> Result<ServerConfig, StartFailure> {
        let clients = Clients {
            shown: Arc::clone(self),
            first: verifier(identity)?,
        };
        let mut server = ServerConfig::builder()
            .with_client_cert_verifier(Arc::new(clients))
            .with_cert_resolver(Arc::clone(self) as _);
        // Each connection shows its certificate anew: a resumed one would outlive the CA that vouched for it.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(server)
    }
}

/// Judges the certificates of clients that have one.
#[derive(Debug)]
struct Clients {
    shown: Arc<ShownCertificate>,
    /// For what is the same with every CA of a cluster: its name, and how signatures are verified.
    first: Arc<dyn ClientCertVerifier>,
}

impl ClientCertVerifier for Clients {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.first.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.shown.clients.read().verify_client_cert(certificate, others, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.first.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.first.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.first.supported_verify_schemes()
    }
}

impl ResolvesServerCert for ShownCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.own.read()))
    }
}

#[cfg(test)]
mod tests {
    use cluster::identity::{ClusterAuthority, NodeKey};
    use protocol::NodeName;
    use rustls::{ClientConfig, ClientConnection, ServerConnection};

    use super::*;
    use crate::clock::now;

    /// The certificate that a client is shown.
    fn shown(server: &Arc<ServerConfig>, identity: &NodeIdentity) -> Vec<u8> {
        let client = ClientConfig::builder()
            .with_root_certificates(identity.roots().unwrap())
            .with_no_client_auth();
        let mut client = ClientConnection::new(Arc::new(client), "n1".try_into().unwrap()).unwrap();
        let mut server = ServerConnection::new(Arc::clone(server)).unwrap();
        while client.is_handshaking() {
            let (mut there, mut back) = (Vec::new(), Vec::new());
            while client.wants_write() {
                client.write_tls(&mut there).unwrap();
            }
            server.read_tls(&mut there.as_slice()).unwrap();
            server.process_new_packets().unwrap();
            while server.wants_write() {
                server.write_tls(&mut back).unwrap();
            }
            client.read_tls(&mut back.as_slice()).unwrap();
            client.process_new_packets().unwrap();
        }
        client.peer_certificates().unwrap()[0].to_vec()
    }

    #[test]
    fn a_server_that_runs_shows_the_renewed_certificate() {
        let _ = ring::default_provider().install_default(); // another test may have done it
        let (authority, _) = ClusterAuthority::generate(now()).unwrap();
        let identity = || {
            let (name, key) = (NodeName::from("n1"), NodeKey::generate().unwrap());
            let request = key.signing_request(&name).unwrap();
            let issued = authority.issue_node(&request, &name, &[], &[], now()).unwrap();
            NodeIdentity::new(issued, key.to_pem(), authority.certificate_pem().to_owned()).unwrap()
        };
        let (first, renewed) = (identity(), identity());
        let certificate = ShownCertificate::new(&first).unwrap();
        let server = Arc::new(certificate.server(&first).unwrap());
        assert_eq!(shown(&server, &first), first.facts.der);
        certificate.renew(&renewed).unwrap();
        assert_eq!(shown(&server, &first), renewed.facts.der);
    }
}
