//! A small CSI driver: its volumes are directories, and it notes what it is asked.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use bytes::{Buf, Bytes};
use devices::grpc::framed;
use devices::messages::Empty;
use http::{HeaderMap, HeaderValue, Response};
use prost::Message;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;
use volumes::messages::{
    Ability, Ailment, AskStats, Call, Capabilities, Capability, Condition, Expand, Health, NodeInfo, Publish, Stage,
    Stats, ToldCondition, ToldHealth, Topology, Unpublish, Unstage, Usage,
};

/// What a driver remembers, also when its program ends.
pub struct Driver {
    pub socket: PathBuf,
    data: PathBuf,
    pub calls: Mutex<Vec<String>>,
    /// The last question of `NodePublishVolume`.
    pub published: Mutex<Publish>,
    /// How it tells of health, and what is wrong.
    pub health: Mutex<(Ability, Option<String>)>,
    /// The method that fails next.
    pub fails: Mutex<Option<&'static str>>,
    /// The method whose work is done, and that gets no answer any more: the driver dies.
    pub dies: Mutex<Option<&'static str>>,
}

impl Driver {
    pub fn new(directory: &Path) -> Arc<Driver> {
        let data = directory.join("driver");
        fs::create_dir_all(&data).unwrap();
        Arc::new(Driver {
            socket: data.join("csi.sock"),
            data,
            calls: Mutex::default(),
            published: Mutex::default(),
            health: Mutex::new((Ability::Condition, None)),
            fails: Mutex::default(),
            dies: Mutex::default(),
        })
    }

    pub fn taken(&self) -> Vec<String> {
        std::mem::take(&mut *self.calls.lock().unwrap())
    }

    /// Serves until the result is dropped: the driver's program is killed then.
    pub fn serve(self: &Arc<Driver>) -> AbortOnDropHandle<()> {
        let _ = fs::remove_file(&self.socket);
        let listener = UnixListener::bind(&self.socket).unwrap();
        let driver = Arc::clone(self);
        AbortOnDropHandle::new(tokio::spawn(async move {
            let mut clients = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                clients.spawn(attend(stream, Arc::clone(&driver)));
            }
        }))
    }

    fn answer(&self, method: &str, question: Bytes) -> Result<Bytes, &'static str> {
        let name = method.trim_start_matches("/csi.v1.Node/");
        if self.fails.lock().unwrap().take_if(|fails| *fails == name).is_some() {
            return Err("the disk is on fire");
        }
        let note = |id: &str| self.calls.lock().unwrap().push(format!("{name} {id}"));
        Ok(match name {
            "NodeGetCapabilities" => {
                let abilities = [
                    Ability::Stage,
                    Ability::Stats,
                    Ability::Expand,
                    self.health.lock().unwrap().0,
                ];
                let capability = |ability| Capability {
                    call: Some(Call {
                        ability: ability as i32,
                    }),
                };
                framed(&Capabilities {
                    capabilities: abilities.map(capability).to_vec(),
                })
            }
            "NodeGetInfo" => framed(&NodeInfo {
                node_id: "node-1".to_owned(),
                volumes_max: 7,
                topology: Some(Topology {
                    segments: [("disk.example.com/rack".to_owned(), "r1".to_owned())].into(),
                }),
            }),
            "NodeStageVolume" => {
                let question = Stage::decode(question).unwrap();
                assert!(
                    Path::new(&question.staging_path).is_dir(),
                    "the node makes the staging directory"
                );
                note(&question.volume_id);
                framed(&Empty {})
            }
            "NodePublishVolume" => {
                let question = Publish::decode(question).unwrap();
                let source = self.data.join(&question.volume_id);
                fs::create_dir_all(&source).unwrap();
                if !Path::new(&question.target_path).exists() {
                    // What a real driver mounts, this one links.
                    std::os::unix::fs::symlink(source, &question.target_path).unwrap();
                }
                note(&question.volume_id);
                *self.published.lock().unwrap() = question;
                framed(&Empty {})
            }
            "NodeUnpublishVolume" => {
                let question = Unpublish::decode(question).unwrap();
                let _ = fs::remove_file(&question.target_path); // a second time there is none
                note(&question.volume_id);
                framed(&Empty {})
            }
            "NodeUnstageVolume" => {
                note(&Unstage::decode(question).unwrap().volume_id);
                framed(&Empty {})
            }
            "NodeExpandVolume" => {
                let question = Expand::decode(question).unwrap();
                note(&format!(
                    "{} {}",
                    question.volume_id,
                    question.range.unwrap().required_bytes
                ));
                framed(&Empty {})
            }
            "NodeGetVolumeHealth" => {
                let wrong = self.health.lock().unwrap().1.clone();
                let ailments = Vec::from_iter(wrong.map(|message| Ailment {
                    reason: "Degraded".to_owned(),
                    message,
                }));
                framed(&ToldHealth {
                    health: Some(Health { ailments }),
                })
            }
            "NodeGetVolumeStats" => {
                if let Some(message) = self.health.lock().unwrap().1.clone() {
                    return Ok(framed(&ToldCondition {
                        condition: Some(Condition {
                            is_abnormal: true,
                            message,
                        }),
                    }));
                }
                AskStats::decode(question).unwrap();
                let usage = |unit| Usage {
                    available: 6,
                    total: 10,
                    used: 4,
                    unit,
                };
                framed(&Stats {
                    usage: vec![usage(1), usage(2)],
                })
            }
            _ => return Err("no such method"),
        })
    }
}

async fn attend(stream: UnixStream, driver: Arc<Driver>) {
    let mut connection = h2::server::handshake(stream).await.unwrap();
    while let Some(Ok((request, mut respond))) = connection.accept().await {
        let driver = Arc::clone(&driver);
        tokio::spawn(async move {
            let method = request.uri().path().to_owned();
            let (mut question, mut body) = (Vec::new(), request.into_body());
            while let Some(Ok(part)) = body.data().await {
                question.extend_from_slice(&part);
            }
            let mut question = Bytes::from(question);
            question.advance(5);
            let answer = driver.answer(&method, question);
            let dies = driver.dies.lock().unwrap().take_if(|dies| method.ends_with(*dies));
            if dies.is_some() {
                return respond.send_reset(h2::Reason::INTERNAL_ERROR);
            }
            let mut trailers = HeaderMap::new();
            let head = Response::builder().header("content-type", "application/grpc");
            let mut sending = respond.send_response(head.body(()).unwrap(), false).unwrap();
            let status = match answer {
                Ok(answer) => {
                    sending.send_data(answer, false).unwrap();
                    "0"
                }
                Err(reason) => {
                    trailers.insert("grpc-message", HeaderValue::from_static(reason));
                    "13"
                }
            };
            trailers.insert("grpc-status", HeaderValue::from_static(status));
            let _ = sending.send_trailers(trailers); // the node may have gone
        });
    }
}
