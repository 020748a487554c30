//! How one CA follows another, in three steps of which none cuts off a member that has taken the one before.
//!
//! What a member knows of the CA is a text in PEM: first the certificate of the one that signs, then that of another that is believed. From the
//! first succession on, a comment names the CA with which the cluster was founded: by that its members know each other for good.

use protocol::UnixMillis;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};

use super::{AuthorityMaterial, CertificateFacts, ClusterAuthority, IdentityError, fingerprint};

const FOUNDED_WITH: &str = "# cluster ";
const END: &str = "-----END CERTIFICATE-----\n";

/// The certificates of all CAs that are believed.
pub fn believed(authority_pem: &str) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let malformed = |reason: String| IdentityError::Malformed {
        what: "the CA's certificate".to_owned(),
        reason,
    };
    match CertificateDer::pem_slice_iter(authority_pem.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(all) if all.is_empty() => Err(malformed("there is none".to_owned())),
        read => read.map_err(|error| malformed(error.to_string())),
    }
}

/// What tells a cluster from all others: the fingerprint of its first CA.
pub fn cluster_id(authority_pem: &str) -> Result<String, IdentityError> {
    match authority_pem.lines().find_map(|line| line.strip_prefix(FOUNDED_WITH)) {
        Some(id) => Ok(id.to_owned()),
        None => Ok(hex::encode(fingerprint(
            &CertificateFacts::from_pem(authority_pem)?.der.into(),
        ))),
    }
}

/// The first certificate alone: that of the CA that signs.
pub fn signer(authority_pem: &str) -> &str {
    let certificates = &authority_pem[authority_pem.find("-----BEGIN").unwrap_or(0)..];
    certificates.split_inclusive(END).next().unwrap_or_default()
}

/// A step, by the word that asks for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A new CA is made, and believed beside the present one.
    Prepare,
    /// The new one signs.
    Switch,
    /// The old one is believed no more.
    Forget,
}

impl Step {
    /// In their order.
    pub const ALL: [Step; 3] = [Step::Prepare, Step::Switch, Step::Forget];

    /// What people say.
    pub fn word(self) -> &'static str {
        match self {
            Step::Prepare => "prepare",
            Step::Switch => "switch",
            Step::Forget => "forget",
        }
    }
}

/// The CA as the store keeps it, and the one that is to follow.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Succession {
    /// The key that signs, with all that is believed.
    pub authority: AuthorityMaterial,
    /// Made, and not signing as yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<AuthorityMaterial>,
}

impl Succession {
    /// Whether the cluster has never known another CA.
    pub fn is_first(&self) -> bool {
        !self.authority.certificate_pem.starts_with(FOUNDED_WITH)
    }

    /// The only step that can be taken.
    pub fn next_step(&self) -> Step {
        match (&self.successor, self.authority.certificate_pem.matches(END).count()) {
            (Some(_), _) => Step::Switch,
            (None, 1) => Step::Prepare,
            (None, _) => Step::Forget,
        }
    }

    /// Takes it.
    pub fn advanced(&self, now: UnixMillis) -> Result<Succession, IdentityError> {
        let present = &self.authority;
        let made = match self.next_step() {
            Step::Prepare => Some(ClusterAuthority::generate(now)?.1),
            Step::Switch | Step::Forget => None,
        };
        let (signs, beside) = match &self.successor {
            Some(successor) => (successor, Some(present)),
            None => (present, made.as_ref()),
        };
        let id = cluster_id(&present.certificate_pem)?;
        let beside = beside.map_or("", |other| signer(&other.certificate_pem));
        let authority = AuthorityMaterial {
            certificate_pem: format!("{FOUNDED_WITH}{id}\n{}{beside}", signer(&signs.certificate_pem)),
            key_pem: signs.key_pem.clone(),
        };
        Ok(Succession {
            authority,
            successor: made,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMillis = UnixMillis(1_800_000_000_000);

    fn believes(who: &Succession, issuer: &Succession) -> bool {
        let issued = ClusterAuthority::load(&issuer.authority)
            .unwrap()
            .issue_admin(NOW)
            .unwrap();
        let facts = CertificateFacts::from_pem(&issued.certificate_pem).unwrap();
        facts.is_signed_by(&who.authority.certificate_pem).unwrap()
    }

    #[test]
    fn members_one_step_apart_believe_each_other_and_in_the_end_nobody_the_old_ca() {
        let mut present = Succession {
            authority: ClusterAuthority::generate(NOW).unwrap().1,
            successor: None,
        };
        let id = cluster_id(&present.authority.certificate_pem).unwrap();
        assert!(present.is_first());
        for _ in 0..2 {
            let old = present.clone();
            for step in Step::ALL {
                assert_eq!(present.next_step(), step);
                let next = present.advanced(NOW).unwrap();
                assert!(believes(&next, &present) && believes(&present, &next), "{step:?}");
                assert_eq!(cluster_id(&next.authority.certificate_pem).unwrap(), id);
                present = next;
            }
            assert!(!believes(&present, &old) && !present.is_first());
        }
    }
}
