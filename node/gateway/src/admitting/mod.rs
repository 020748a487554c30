//! Admission, the acting part: `policy` is the gate of every write, the others are whom it asks. What is decided is `admission`'s business.

pub(crate) mod event_rate;
pub mod image_policy;
pub mod policy;
pub mod policy_status;
pub mod webhooks;
