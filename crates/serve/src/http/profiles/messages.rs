//! Encodes a CPU profile in the format of pprof: `profile.proto` of `github.com/google/pprof`, compressed with gzip.

use flate2::Compression;
use flate2::write::GzEncoder;
use pprof::{Report, Symbol};
use prost::Message;
use std::collections::HashMap;
use std::hash::Hash;
use std::io::Write as _;
use std::time::{Duration, UNIX_EPOCH};

#[derive(Clone, PartialEq, Message)]
struct Profile {
    #[prost(message, repeated, tag = "1")]
    sample_type: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    sample: Vec<Sample>,
    #[prost(message, repeated, tag = "4")]
    location: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    function: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    string_table: Vec<String>,
    #[prost(int64, tag = "9")]
    time_nanos: i64,
    #[prost(int64, tag = "10")]
    duration_nanos: i64,
    #[prost(message, optional, tag = "11")]
    period_type: Option<ValueType>,
    #[prost(int64, tag = "12")]
    period: i64,
}

/// The type and the unit of a sample's value. Here and in the messages below, each string is stored as an index into
/// `Profile::string_table`.
#[derive(Clone, PartialEq, Message)]
struct ValueType {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(int64, tag = "2")]
    unit: i64,
}

#[derive(Clone, PartialEq, Message)]
struct Sample {
    /// The call stack, with the innermost function first.
    #[prost(uint64, repeated, tag = "1")]
    location_id: Vec<u64>,
    /// One value for each entry of `Profile::sample_type`: the number of samples, and their CPU time in nanoseconds.
    #[prost(int64, repeated, tag = "2")]
    value: Vec<i64>,
    #[prost(message, repeated, tag = "3")]
    label: Vec<Label>,
}

#[derive(Clone, PartialEq, Message)]
struct Label {
    #[prost(int64, tag = "1")]
    key: i64,
    #[prost(int64, tag = "2")]
    text: i64,
}

#[derive(Clone, PartialEq, Message)]
struct Location {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(message, repeated, tag = "4")]
    line: Vec<Line>,
}

#[derive(Clone, PartialEq, Message)]
struct Line {
    #[prost(uint64, tag = "1")]
    function_id: u64,
    #[prost(int64, tag = "2")]
    line: i64,
}

#[derive(Clone, PartialEq, Message)]
struct Function {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(int64, tag = "2")]
    name: i64,
    #[prost(int64, tag = "3")]
    system_name: i64,
    #[prost(int64, tag = "4")]
    filename: i64,
}

/// Assigns a number to each distinct value, in the order of insertion.
struct Ids<T>(HashMap<T, u64>);

impl<T: Hash + Eq + Clone> Ids<T> {
    /// Returns the number of a value, starting at 0, and whether it is new.
    fn id_of(&mut self, value: &T) -> (u64, bool) {
        let next = self.0.len() as u64;
        match self.0.get(value) {
            Some(number) => (*number, false),
            None => (*self.0.entry(value.clone()).or_insert(next), true),
        }
    }
}

#[derive(Default)]
struct StringTable {
    indexes: HashMap<String, i64>,
    all: Vec<String>,
}

impl StringTable {
    fn index_of(&mut self, text: &str) -> i64 {
        if let Some(index) = self.indexes.get(text) {
            return *index;
        }
        let index = i64::try_from(self.all.len()).unwrap_or_default();
        self.all.push(text.to_owned());
        self.indexes.insert(text.to_owned(), index);
        index
    }
}

/// Encodes the samples that a profiler has collected during a run of length `duration`.
pub(super) fn encode(report: &Report, duration: Duration) -> Vec<u8> {
    let mut strings = StringTable::default();
    // The format requires an empty string at the start of the table.
    strings.index_of("");
    let count = ValueType { kind: strings.index_of("samples"), unit: strings.index_of("count") };
    let cpu = ValueType { kind: strings.index_of("cpu"), unit: strings.index_of("nanoseconds") };
    // Nanoseconds between two samples.
    let period = 1_000_000_000 / i64::from(report.timing.frequency.max(1));
    let thread = strings.index_of("thread");
    // `Ids` starts at 0, but the format requires ids above 0. So 1 is added to each id below.
    let (mut location_ids, mut function_ids) = (Ids(HashMap::new()), Ids(HashMap::new()));
    let (mut locations, mut functions, mut samples) = (Vec::new(), Vec::new(), Vec::new());
    // Samples without a known function also used CPU time, so they are included. For example, a
    // thread has no known function during its first instructions.
    let unknown_frame = [vec![Symbol { name: None, addr: None, lineno: None, filename: None }]];
    for (stack, hits) in &report.data {
        let frames = if stack.frames.is_empty() { &unknown_frame[..] } else { &stack.frames };
        let mut call_stack = Vec::with_capacity(frames.len());
        for frame in frames {
            // A frame has several symbols if functions were inlined.
            let lines: Vec<Line> = frame
                .iter()
                .map(|symbol| {
                    let new_function = Function {
                        id: 0,
                        name: strings.index_of(&symbol.name()),
                        system_name: strings.index_of(&symbol.sys_name()),
                        filename: strings.index_of(&symbol.filename()),
                    };
                    let (id, is_new) =
                        function_ids.id_of(&(new_function.name, new_function.filename));
                    if is_new {
                        functions.push(Function { id: id + 1, ..new_function });
                    }
                    Line { function_id: id + 1, line: i64::from(symbol.lineno()) }
                })
                .collect();
            let key: Vec<(u64, i64)> =
                lines.iter().map(|line| (line.function_id, line.line)).collect();
            let (id, is_new) = location_ids.id_of(&key);
            if is_new {
                locations.push(Location { id: id + 1, line: lines });
            }
            call_stack.push(id + 1);
        }
        let hits = i64::try_from(*hits).unwrap_or_default();
        let label = vec![Label { key: thread, text: strings.index_of(&stack.thread_name_or_id()) }];
        samples.push(Sample { location_id: call_stack, value: vec![hits, hits * period], label });
    }
    let start_time = report.timing.start_time.duration_since(UNIX_EPOCH).unwrap_or_default();
    let nanos = |time: Duration| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
    let profile = Profile {
        sample_type: vec![count, cpu.clone()],
        sample: samples,
        location: locations,
        function: functions,
        string_table: strings.all,
        time_nanos: nanos(start_time),
        duration_nanos: nanos(duration),
        period_type: Some(cpu),
        period,
    };
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    let written = gzip.write_all(&profile.encode_to_vec()).and_then(|()| gzip.finish());
    written.expect("writing to memory cannot fail")
}

#[cfg(test)]
mod tests {
    use super::{Profile, encode};
    use flate2::read::GzDecoder;
    use pprof::{Frames, Report};
    use prost::Message;
    use std::collections::HashMap;
    use std::io::Read as _;
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn samples_without_symbols_are_included() {
        let stack = Frames {
            frames: Vec::new(),
            thread_name: "apply".into(),
            thread_id: 7,
            sample_timestamp: UNIX_EPOCH,
        };
        let report = Report { data: HashMap::from([(stack, 3)]), timing: Default::default() };
        let mut profile = Vec::new();
        let encoded = encode(&report, Duration::from_secs(1));
        GzDecoder::new(&encoded[..]).read_to_end(&mut profile).expect("the profile is valid gzip");
        let profile = Profile::decode(&profile[..]).expect("the profile is valid protobuf");
        assert_eq!(profile.sample[0].value[0], 3);
        assert_eq!(profile.sample[0].location_id, [profile.location[0].id]);
        let name = profile.function[0].name;
        assert_eq!(
            profile.string_table[usize::try_from(name).expect("the string index is not negative")],
            "Unknown"
        );
    }
}
