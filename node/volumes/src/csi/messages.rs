//! The messages of a CSI driver's node service, as far as a kubelet speaks it. Their numbers are those of the specification's `csi.proto`.

use std::collections::BTreeMap;

use prost::Message;

/// Entries by name.
pub type Entries = BTreeMap<String, String>;

/// What a driver's node service can do, of which this node makes use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Ability {
    /// Nothing known here.
    Unknown = 0,
    /// `NodeStageVolume` and `NodeUnstageVolume`.
    Stage = 1,
    /// `NodeGetVolumeStats`.
    Stats = 2,
    /// `NodeExpandVolume`.
    Expand = 3,
    /// It tells one pod on a node from several.
    SingleNodeMultiWriter = 5,
    /// It gives the files to the pod's group itself.
    MountGroup = 6,
    /// Tells how a volume is with its statistics, as up to CSI 1.12.
    Condition = 4,
    /// `NodeGetVolumeHealth`.
    Health = 7,
}

/// The answer of `NodeGetCapabilities`.
#[derive(Clone, PartialEq, Message)]
pub struct Capabilities {
    /// One each.
    #[prost(message, repeated, tag = "1")]
    pub capabilities: Vec<Capability>,
}

/// One of them.
#[derive(Clone, PartialEq, Message)]
pub struct Capability {
    /// Only calls are capabilities of a node service.
    #[prost(message, optional, tag = "1")]
    pub call: Option<Call>,
}

/// A call that it understands.
#[derive(Clone, PartialEq, Message)]
pub struct Call {
    /// Which; other numbers are of no use here.
    #[prost(int32, tag = "1")]
    pub ability: i32,
}

/// The answer of `NodeGetInfo`.
#[derive(Clone, PartialEq, Message)]
pub struct NodeInfo {
    /// What the driver calls this node.
    #[prost(string, tag = "1")]
    pub node_id: String,
    /// How many volumes it attaches here; 0 for no bound.
    #[prost(int64, tag = "2")]
    pub volumes_max: i64,
    /// Where this node is.
    #[prost(message, optional, tag = "3")]
    pub topology: Option<Topology>,
}

/// Where something is.
#[derive(Clone, PartialEq, Message)]
pub struct Topology {
    /// Labels.
    #[prost(btree_map = "string, string", tag = "1")]
    pub segments: Entries,
}

/// How a volume is used.
#[derive(Clone, PartialEq, Message)]
pub struct VolumeCapability {
    /// As what.
    #[prost(oneof = "Access", tags = "1, 2")]
    pub access: Option<Access>,
    /// By whom.
    #[prost(message, optional, tag = "3")]
    pub mode: Option<AccessMode>,
}

/// As what a volume is used.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Access {
    /// A device.
    #[prost(message, tag = "1")]
    Block(Block),
    /// A file system.
    #[prost(message, tag = "2")]
    Mount(Mount),
}

/// A device has no settings.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Block {}

/// How a file system is mounted.
#[derive(Clone, PartialEq, Message)]
pub struct Mount {
    /// Its type; the driver's choice when it is empty.
    #[prost(string, tag = "1")]
    pub fs_type: String,
    /// Options.
    #[prost(string, repeated, tag = "2")]
    pub flags: Vec<String>,
    /// The group whose files they are, for drivers with `Ability::MountGroup`.
    #[prost(string, tag = "3")]
    pub group: String,
}

/// By whom a volume is used.
#[derive(Clone, PartialEq, Message)]
pub struct AccessMode {
    /// The specification's number.
    #[prost(int32, tag = "1")]
    pub mode: i32,
}

/// `NodeStageVolume`: makes a volume ready on this node.
#[derive(Clone, PartialEq, Message)]
pub struct Stage {
    /// The driver's name for it.
    #[prost(string, tag = "1")]
    pub volume_id: String,
    /// What the attacher said.
    #[prost(btree_map = "string, string", tag = "2")]
    pub publish_context: Entries,
    /// Where.
    #[prost(string, tag = "3")]
    pub staging_path: String,
    /// How it is used.
    #[prost(message, optional, tag = "4")]
    pub capability: Option<VolumeCapability>,
    /// Secrets.
    #[prost(btree_map = "string, string", tag = "5")]
    pub secrets: Entries,
    /// `volumeAttributes`.
    #[prost(btree_map = "string, string", tag = "6")]
    pub context: Entries,
}

/// `NodeUnstageVolume`.
#[derive(Clone, PartialEq, Message)]
pub struct Unstage {
    /// The driver's name for it.
    #[prost(string, tag = "1")]
    pub volume_id: String,
    /// Where it was staged.
    #[prost(string, tag = "2")]
    pub staging_path: String,
}

/// `NodePublishVolume`: gives a volume to a pod.
#[derive(Clone, PartialEq, Message)]
pub struct Publish {
    /// The driver's name for it.
    #[prost(string, tag = "1")]
    pub volume_id: String,
    /// What the attacher said.
    #[prost(btree_map = "string, string", tag = "2")]
    pub publish_context: Entries,
    /// Where it was staged; empty when it was not.
    #[prost(string, tag = "3")]
    pub staging_path: String,
    /// Where the pod gets it.
    #[prost(string, tag = "4")]
    pub target_path: String,
    /// How it is used.
    #[prost(message, optional, tag = "5")]
    pub capability: Option<VolumeCapability>,
    /// No writes.
    #[prost(bool, tag = "6")]
    pub read_only: bool,
    /// Secrets.
    #[prost(btree_map = "string, string", tag = "7")]
    pub secrets: Entries,
    /// `volumeAttributes`, and what is told of the pod.
    #[prost(btree_map = "string, string", tag = "8")]
    pub context: Entries,
}

/// `NodeUnpublishVolume`.
#[derive(Clone, PartialEq, Message)]
pub struct Unpublish {
    /// The driver's name for it.
    #[prost(string, tag = "1")]
    pub volume_id: String,
    /// Where the pod had it.
    #[prost(string, tag = "2")]
    pub target_path: String,
}

/// `NodeExpandVolume`: gives the file system the size that the volume has got.
#[derive(Clone, PartialEq, Message)]
pub struct Expand {
    /// The driver's name for it.
    #[prost(string, tag = "1")]
    pub volume_id: String,
    /// Where a pod has it.
    #[prost(string, tag = "2")]
    pub path: String,
    /// The size.
    #[prost(message, optional, tag = "3")]
    pub range: Option<Range>,
    /// Where it was staged.
    #[prost(string, tag = "4")]
    pub staging_path: String,
    /// How it is used.
    #[prost(message, optional, tag = "5")]
    pub capability: Option<VolumeCapability>,
    /// Secrets.
    #[prost(btree_map = "string, string", tag = "6")]
    pub secrets: Entries,
}

/// A size.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Range {
    /// At least.
    #[prost(int64, tag = "1")]
    pub required_bytes: i64,
    /// At most; 0 for no bound.
    #[prost(int64, tag = "2")]
    pub limit_bytes: i64,
}

/// `NodeGetVolumeStats`, and `NodeGetVolumeHealth`.
#[derive(Clone, PartialEq, Message)]
pub struct AskStats {
    /// The driver's name for it.
    #[prost(string, tag = "1")]
    pub volume_id: String,
    /// Where a pod has it.
    #[prost(string, tag = "2")]
    pub path: String,
    /// Where it was staged.
    #[prost(string, tag = "3")]
    pub staging_path: String,
}

/// The answer of `NodeGetVolumeStats`.
#[derive(Clone, PartialEq, Message)]
pub struct Stats {
    /// For bytes and for files.
    #[prost(message, repeated, tag = "1")]
    pub usage: Vec<Usage>,
}

/// How much there is of something.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Usage {
    /// What is left.
    #[prost(int64, tag = "1")]
    pub available: i64,
    /// All.
    #[prost(int64, tag = "2")]
    pub total: i64,
    /// What is used.
    #[prost(int64, tag = "3")]
    pub used: i64,
    /// 1 for bytes, 2 for files.
    #[prost(int32, tag = "4")]
    pub unit: i32,
}

/// What the answer of `NodeGetVolumeStats` says beside the numbers.
#[derive(Clone, PartialEq, Message)]
pub struct ToldCondition {
    /// How the volume is.
    #[prost(message, optional, tag = "2")]
    pub condition: Option<Condition>,
}

/// How a volume is.
#[derive(Clone, PartialEq, Message)]
pub struct Condition {
    /// Whether something is wrong.
    #[prost(bool, tag = "1")]
    pub is_abnormal: bool,
    /// What.
    #[prost(string, tag = "2")]
    pub message: String,
}

/// The answer of `NodeGetVolumeHealth`.
#[derive(Clone, PartialEq, Message)]
pub struct ToldHealth {
    /// How the volume is.
    #[prost(message, optional, tag = "1")]
    pub health: Option<Health>,
}

/// All that is wrong with a volume.
#[derive(Clone, PartialEq, Message)]
pub struct Health {
    /// None when it is well.
    #[prost(message, repeated, tag = "2")]
    pub ailments: Vec<Ailment>,
}

/// One thing that is wrong.
#[derive(Clone, PartialEq, Message)]
pub struct Ailment {
    /// In a word.
    #[prost(string, tag = "2")]
    pub reason: String,
    /// For people.
    #[prost(string, tag = "3")]
    pub message: String,
}
