//! What a certificate says, read with x509-parser, and when it is due for renewal. Called by the mesh (a peer's name),
//! by the gateway (a client's user and groups) and by the process. Pure.

use std::net::IpAddr;

use protocol::{NodeName, UnixMillis};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use sha2::{Digest, Sha256};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::{IdentityError, NODE_USER_PREFIX, NODES_GROUP, Role};

/// SHA-256 of a certificate's DER.
pub fn fingerprint(certificate: &CertificateDer<'_>) -> [u8; 32] {
    Sha256::digest(certificate).into()
}

/// What a certificate says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFacts {
    /// The certificate itself.
    pub der: Vec<u8>,
    /// The subject's common name: the user.
    pub common_name: String,
    /// The subject's organisations: the groups.
    pub organisations: Vec<String>,
    /// The subject's organisational units: a member's role.
    pub units: Vec<String>,
    /// Its DNS names.
    pub dns_names: Vec<String>,
    /// Its addresses.
    pub addresses: Vec<IpAddr>,
    /// From when it is valid.
    pub not_before: UnixMillis,
    /// Until when.
    pub not_after: UnixMillis,
    /// Whether it may identify a server.
    pub server_auth: bool,
    /// Whether it may identify a client.
    pub client_auth: bool,
    /// Whether it may sign certificates.
    pub is_authority: bool,
}

impl CertificateFacts {
    /// Reads the first certificate of a PEM text.
    pub fn from_pem(pem: &str) -> Result<CertificateFacts, IdentityError> {
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|error| malformed(error.to_string()))?;
        CertificateFacts::from_der(&der)
    }

    /// Reads a certificate. Does not verify it.
    pub fn from_der(der: &[u8]) -> Result<CertificateFacts, IdentityError> {
        let (_, certificate) = X509Certificate::from_der(der).map_err(|error| malformed(error.to_string()))?;
        let text = |value: &x509_parser::x509::AttributeTypeAndValue<'_>| value.as_str().unwrap_or("").to_owned();
        let subject = certificate.subject();
        let (mut dns_names, mut addresses) = (Vec::new(), Vec::new());
        if let Ok(Some(names)) = certificate.subject_alternative_name() {
            for name in &names.value.general_names {
                match name {
                    GeneralName::DNSName(name) => dns_names.push((*name).to_owned()),
                    GeneralName::IPAddress(bytes) => addresses.extend(address(bytes)),
                    _ => {}
                }
            }
        }
        let usage = certificate.extended_key_usage().ok().flatten();
        Ok(CertificateFacts {
            common_name: subject.iter_common_name().next().map(text).unwrap_or_default(),
            organisations: subject.iter_organization().map(text).collect(),
            units: subject.iter_organizational_unit().map(text).collect(),
            dns_names,
            addresses,
            not_before: millis(certificate.validity().not_before.timestamp()),
            not_after: millis(certificate.validity().not_after.timestamp()),
            server_auth: usage.as_ref().is_some_and(|usage| usage.value.server_auth),
            client_auth: usage.as_ref().is_some_and(|usage| usage.value.client_auth),
            is_authority: certificate.is_ca(),
            der: der.to_vec(),
        })
    }

    /// The node that it identifies.
    pub fn node_name(&self) -> Result<NodeName, IdentityError> {
        let is_node = self
            .organisations
            .iter()
            .any(|organisation| organisation == NODES_GROUP);
        match self.common_name.strip_prefix(NODE_USER_PREFIX) {
            Some(name) if is_node && !name.is_empty() => Ok(NodeName::from(name)),
            _ => Err(IdentityError::NotANode {
                found: self.common_name.clone(),
            }),
        }
    }

    /// The role of the member that it identifies. A certificate that somebody asked for by a CertificateSigningRequest is for a
    /// client or for a server, a member's for both: so no request leads into the mesh, whatever unit it names.
    pub fn role(&self) -> Result<Role, IdentityError> {
        let role = match self.units.as_slice() {
            [] => Some(Role::Server),
            [unit] => Role::parse(unit),
            _ => None,
        };
        role.filter(|_| self.server_auth && self.client_auth)
            .ok_or_else(|| IdentityError::NotAMember {
                node: self.common_name.clone(),
                units: self.units.clone(),
            })
    }

    /// Whether one of these CAs signed it. Does not look at validity or usage.
    pub fn is_signed_by(&self, authority_pem: &str) -> Result<bool, IdentityError> {
        Ok(self.issuer_among(authority_pem)?.is_some())
    }

    /// The one of these CAs that signed it.
    pub fn issuer_among(&self, authority_pem: &str) -> Result<Option<CertificateDer<'static>>, IdentityError> {
        let (_, certificate) = X509Certificate::from_der(&self.der).map_err(|error| malformed(error.to_string()))?;
        for der in super::succession::believed(authority_pem)? {
            let (_, authority) = X509Certificate::from_der(&der).map_err(|error| malformed(error.to_string()))?;
            if certificate.verify_signature(Some(authority.public_key())).is_ok() {
                return Ok(Some(der.clone()));
            }
        }
        Ok(None)
    }

    /// Whether it is due for renewal.
    pub fn renewal_due(&self, now: UnixMillis) -> bool {
        renewal_due(self.not_before, self.not_after, now)
    }

    /// Whether its time is over.
    pub fn has_expired(&self, now: UnixMillis) -> bool {
        now >= self.not_after
    }

    /// In how many milliseconds it is to be looked at again: when it is due; where it is and was not renewed, soon enough for many
    /// attempts. After an hour at the latest, since clocks are set and machines sleep.
    pub fn next_look_ms(&self, now: UnixMillis) -> u64 {
        let life_ms = self.not_after.since_ms(self.not_before);
        let due_at = self.not_before.plus_ms(life_ms - life_ms / 3);
        let wait_ms = match due_at.since_ms(now) {
            0 => life_ms / 100,
            left => left,
        };
        wait_ms.clamp(LOOK_MS.0, LOOK_MS.1)
    }

    /// Whether a signing request (DER) is for the key that it certifies. That its sender has the key, the request proves.
    pub fn is_for_key_of(&self, signing_request: &[u8]) -> Result<bool, IdentityError> {
        let (_, request) = X509CertificationRequest::from_der(signing_request)
            .map_err(|error| malformed(format!("the signing request beside it: {error}")))?;
        let (_, certificate) = X509Certificate::from_der(&self.der).map_err(|error| malformed(error.to_string()))?;
        Ok(request.certification_request_info.subject_pki.raw == certificate.public_key().raw)
    }
}

/// The shortest and the longest time between two looks at a certificate, in milliseconds.
const LOOK_MS: (u64, u64) = (1_000, 3_600_000);

/// A certificate is renewed when two thirds of its life have passed: a third is left for the attempts.
pub fn renewal_due(not_before: UnixMillis, not_after: UnixMillis, now: UnixMillis) -> bool {
    let life_ms = not_after.since_ms(not_before);
    now.since_ms(not_before) >= life_ms - life_ms / 3
}

fn malformed(reason: String) -> IdentityError {
    IdentityError::Malformed {
        what: "the certificate".to_owned(),
        reason,
    }
}

fn millis(seconds: i64) -> UnixMillis {
    UnixMillis(u64::try_from(seconds).unwrap_or(0).saturating_mul(1000))
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn renewal_is_due_after_two_thirds_of_a_certificates_life() {
        let day = 86_400_000;
        let due = |now| renewal_due(UnixMillis(1000 * day), UnixMillis(1090 * day), UnixMillis(now));
        for (now, expected) in [
            (0, false),
            (1000 * day, false),
            (1060 * day - 1, false),
            (1060 * day, true),
            (2000 * day, true),
        ] {
            assert_eq!(due(now), expected, "{now}");
        }
    }

    #[test]
    fn a_certificate_is_looked_at_when_it_is_due_and_then_often_enough() {
        let (hour, day) = (3_600_000, 86_400_000);
        let facts = |life_ms: u64| CertificateFacts {
            der: Vec::new(),
            common_name: String::new(),
            organisations: Vec::new(),
            units: Vec::new(),
            dns_names: Vec::new(),
            addresses: Vec::new(),
            not_before: UnixMillis(day),
            not_after: UnixMillis(day + life_ms),
            server_auth: true,
            client_auth: true,
            is_authority: false,
        };
        for (life_ms, after_ms, expected_ms) in [
            (90 * day, 0, hour),
            (90 * day, 60 * day - 1000, 1000),
            (90 * day, 60 * day, hour),
            (hour, 0, 2 * hour / 3),
            (hour, hour, 36_000),
            (30_000, 0, 20_000),
            (30_000, 25_000, 1_000),
        ] {
            let now = UnixMillis(day + after_ms);
            let wait_ms = facts(life_ms).next_look_ms(now);
            assert_eq!(wait_ms, expected_ms, "{after_ms} ms into {life_ms} ms");
        }
    }

    proptest! {
        #[test]
        fn bytes_from_a_peer_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            let _ = CertificateFacts::from_der(&bytes);
        }
    }
}
