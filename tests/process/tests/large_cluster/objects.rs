//! Keys and values that resemble the pods of Kubernetes.

use bytes::Bytes;
use std::fmt::Write as _;
use testkit::Rng;

pub const PREFIX: &str = "/registry/pods/";
pub const PREFIX_END: &str = "/registry/pods0";

const BYTES_MIN: usize = 10_000;
const BYTES_MAX: usize = 20_000;

/// The number of different values. Together, they are larger than the window of any compression.
const VALUES: usize = 4096;

/// The objects of a store in which half of the revisions are history.
pub struct Objects {
    pub count: usize,
    values: Vec<Bytes>,
}

impl Objects {
    pub fn for_store(gigabytes: f64) -> Self {
        let revisions = gigabytes * 1e9 / usize::midpoint(BYTES_MIN, BYTES_MAX) as f64;
        let mut rng = Rng::new(1);
        Self { count: revisions as usize / 2, values: (0..VALUES).map(|_| pod(&mut rng)).collect() }
    }

    /// Returns the key of an object. Consecutive objects are in different namespaces.
    pub fn key(index: usize) -> Bytes {
        let mut rng = Rng::new(index as u64);
        let (namespace, replica_set) = (rng.below(500_u32), rng.below(u32::MAX));
        format!("{PREFIX}team-{namespace}/service-{replica_set:08x}-{index:x}").into()
    }

    pub fn value(&self, rng: &mut Rng) -> Bytes {
        self.values[rng.below(VALUES)].clone()
    }
}

/// Returns a value whose field names repeat, while its ids and digests are random.
fn pod(rng: &mut Rng) -> Bytes {
    let (bytes, mut text) =
        (BYTES_MIN + rng.below(BYTES_MAX - BYTES_MIN), String::from("k8s\0v1Pod"));
    while text.len() < bytes {
        let [name, id, a, b, c, d] = [(); 6].map(|()| rng.next_u64());
        let name = name % 100_000;
        let written = match rng.below(4_u8) {
            0 => write!(text, "imageID:images.example/service-{name}@sha256:{a:x}{b:x}{c:x}{d:x}"),
            1 => write!(text, "env:SETTING_{name}=https://service-{name}.svc.cluster.local/{id:x}"),
            2 => write!(
                text,
                "volumeMount:/var/run/secrets/kubernetes.io/projected-{name},uid:{id:x}"
            ),
            _ => write!(
                text,
                r#""k:{{\"name\":\"SETTING_{name}\"}}":{{".":{{}},"f:name":{{}},"f:value":{{}}}},"#
            ),
        };
        written.expect("a string accepts text");
    }
    text.truncate(bytes);
    text.into()
}
