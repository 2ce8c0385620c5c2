//! The command lines that both programs run.

use ctl::Flag;

/// A command line.
#[derive(Debug, Clone)]
pub struct Case {
    /// The line in the list.
    pub line: String,
    pub arguments: Vec<String>,
    pub env: Vec<(String, String)>,
    /// The content of standard input.
    pub input: String,
    /// For commands that run until they are interrupted, the number of output lines after which the test interrupts
    /// them.
    pub interrupted_after: Option<usize>,
}

impl Case {
    /// Parses `^LINES VARIABLE=value arguments 'with spaces' <<< input`. Only the arguments are required.
    pub fn parse(line: &str) -> Case {
        let (command, input) = line.split_once(" <<< ").unwrap_or((line, ""));
        let mut words = split_words(command);
        let interrupted_after = words[0]
            .strip_prefix('^')
            .map(|count| count.parse().expect("^ is followed by a number of lines"));
        if interrupted_after.is_some() {
            words.remove(0);
        }
        let mut env = Vec::new();
        while let Some((name, value)) =
            words[0].split_once('=').filter(|(name, _)| name.starts_with("ETCDCTL"))
        {
            env.push((name.to_owned(), value.to_owned()));
            words.remove(0);
        }
        let input = input.replace("\\n", "\n");
        Case { line: line.to_owned(), arguments: words, env, input, interrupted_after }
    }

    /// Returns the cases of a line. A line that starts with `*` runs in all output formats, and one with `**` also with
    /// `--hex`, as its output contains ids, keys or values.
    pub fn parse_all(line: &str) -> Vec<Case> {
        let Some(line) = line.strip_prefix('*') else { return vec![Case::parse(line)] };
        let (line, has_hex) = line.strip_prefix('*').map_or((line, false), |line| (line, true));
        let formats = ["", " -w fields", " -w json", " -w protobuf", " -w table"];
        let hex_formats = [" --hex", " --hex -w fields", " --hex -w json"];
        let (command, input) = match line.split_once(" <<< ") {
            Some((command, input)) => (command, format!(" <<< {input}")),
            None => (line, String::new()),
        };
        let hex_formats = hex_formats.iter().filter(|_| has_hex);
        let case = |format: &&str| Case::parse(&format!("{}{format}{input}", command.trim_start()));
        formats.iter().chain(hex_formats).map(case).collect()
    }

    /// Returns true if the command line sets a flag, by an argument or a variable.
    pub fn has_flag(&self, flag: &Flag) -> bool {
        let long = format!("--{}", flag.name);
        let variable = format!("ETCDCTL_{}", flag.name.to_uppercase().replace('-', "_"));
        let short = flag.short.map(|short| format!("-{short}"));
        self.env.iter().any(|(name, _)| *name == variable)
            || self
                .arguments
                .iter()
                .any(|word| word.split('=').next() == Some(&*long) || short.as_ref() == Some(word))
    }
}

/// Splits a line at spaces outside of single quotes.
fn split_words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    for (index, part) in line.split('\'').enumerate() {
        // Quoted parts are at odd positions.
        if index % 2 == 1 {
            words.push(part.to_owned());
        } else {
            words.extend(part.split_whitespace().map(str::to_owned));
        }
    }
    words
}

const ADDITIONAL_ARGUMENTS: &str = "etcdctl ignores additional arguments";

/// Lines whose results differ, with the reasons.
pub const DIFFERENT: &[(&str, &str)] = &[
    ("txn <<< ver(\"a\") ~ \"1\"\\n\\n\\n\\n", "etcdctl panics"),
    (
        "txn <<< lease(\"a\") = \"0\"\\n\\nget a\\n\\n\\n",
        "etcdctl 3.7 panics, later versions do not",
    ),
    (
        "watch w --rev 2 -w json",
        "Quorate's client does not report which member rejected the compacted revision",
    ),
    ("ETCDCTL_WRITE_OUT=json get a -w json", "etcdctl reports the reason only in its log"),
    ("get a --debug", "the output is the log of Go's gRPC library"),
    ("options x", "etcdctl shows a help page"),
    (
        r#"txn <<< \nput "a\\x41\\n" c\n\n\n"#,
        "etcdctl ignores a quote that is not closed on its line",
    ),
    ("txn", "the message names what is missing"),
    ("txn <<< \\n\\n", "the last list needs no empty line"),
    ("txn <<< \\nget a", "the message names what is missing"),
    ("txn <<< \\n\\n\\nget a\\n\\nget b\\n\\n", "etcdctl does not read the last list"),
    (
        "txn <<< ver(\"a\") > \"0\" ver(\"b\") = \"1\"\\n\\nget a\\n\\n\\n",
        "etcdctl ignores the second condition",
    ),
    ("del zz $DASHprefix", "etcdctl deletes all keys from the first argument on"),
    (
        "user add gina --interactive=false <<< \\n",
        "etcdctl sets the empty password, without a warning",
    ),
    ("user add hugo:", "etcdctl sets the empty password, without a warning"),
    ("put a 3 4 --lease 77", "etcdctl stores the first word of the value"),
    ("txn <<< \\nput a 3 4 --lease 77\\n\\n\\n", "etcdctl stores the first word of the value"),
    ("get a z extra", ADDITIONAL_ARGUMENTS),
    ("^9 watch w x y --rev 2", ADDITIONAL_ARGUMENTS),
    ("version too many words", ADDITIONAL_ARGUMENTS),
    ("endpoint health $DEAD", ADDITIONAL_ARGUMENTS),
    ("role revoke-permission reader a b c", ADDITIONAL_ARGUMENTS),
    ("completion bash", "Quorate has its own completion script"),
];

/// The command lines. `$SERVER` is the address of the server, `$DEAD` an address without a listener, `$LEASE` the id of
/// the last granted lease, `$MEMBER` the id of the last added member, and `$DASH` the long dash of web pages.
pub const LINES: &str = r#"
version
version too many words
help nothing
help get
get --help

# Keys.
* put a 1
** put a 2 --prev-kv
put b 'two words'
put b -- -5
put -- -k v
put c <<< piped\nin\n
put c
put
put a 3 4 --lease 77
put a --ignore-value
put a 3 --ignore-value
put a 3 --ignore-lease
put nokey --ignore-value
put nokey 1 --ignore-lease
put a 3 --lease=77
put a 3 --lease=zz
put '' x
** get a
* get a z
* get a --prefix --limit 1
get a z extra
get nokey
* get nokey
get ''
get '' --prefix
get '' --from-key
get a --from-key
get a --from-key --prefix
get a b --prefix
get a b --from-key
get
get a --rev 3
get a --rev 999
get a --consistency=s
get a --consistency=x
get a z --order DESCEND
get a z --order ascend --sort-by modify
get a z --sort-by CREATE --order DESCEND
get a z --sort-by VALUE --order ASCEND
get a z --sort-by VERSION --order ASCEND
get a z --sort-by KEY --order ASCEND
get a z --order x
get a z --sort-by x
* get a z --keys-only
* get a z --count-only
get a --keys-only --count-only
* get a --print-value-only
* get a z --stream
get a z --min-create-rev 3 --max-create-rev 20
get a z --min-mod-rev 3 --max-mod-rev 20
get a z --min-create-rev 20 --max-create-rev 3
get a z --min-mod-rev 20 --max-mod-rev 3
ge a
p a 5
* endpoint hashkv
endpoint hashkv --rev 3
endpoint hashkv --rev 999
endpoint hashkv --cluster
ETCDCTL_CLUSTER=true endpoint hashkv
* del nokey
put d 1
del d --prev-kv
put d 1
* del d --prev-kv
put d 1
del d e --range
del d e
del d --from-key --prefix
del d e f
del d e --prefix
del -- -k --prefix
put x/1 1
del x/ --prefix --prev-kv -w json
put x/1 1
del x --from-key
del
del ''

# Transactions.
** txn <<< ver("a") > "0"\n\nput a t\nget b\ndel nokey\n\nget c\n\n
txn -i <<< ver("a") = "0"\n\nput a b\n\nget a\nput b "q \"q\"" --prev-kv\ndel c --prev-kv\n\n
txn --interactive -w json <<< mod("a") > "1"\ncreate("a") < "99"\nval("nokey") != "x"\n\n\nget a\n\n
txn <<< value("a") = "t"\nversion("a") > "1"\nc("a") > "1"\nm("a") > "1"\n\nget a\n\n\n
txn <<< bogus\n\n\n\n
txn <<< foo("a") = "1"\n\n\n\n
txn <<< ver("a") = 1\n\n\n\n
txn <<< ver("a")="1"\n\n\n\n
txn <<< ver("a") = "x"\n\n\n\n
txn <<< ver(a) = "1"\n\n\n\n
txn <<< ver("a") ~ "1"\n\n\n\n
txn <<< lease("a") = "0"\n\nget a\n\n\n
txn <<< \nfoo\n\n\n
txn <<< \nfoo a\n\n\n
txn <<< \nput a\n\n\n
txn <<< \nget a --bogus\n\n\n
txn <<< \nget a --order x\n\n\n
txn <<< \nget --order x\n\n\n
txn <<< \ng a --prefix --print-value-only\nput "a b" 'c d'\n\n\n
txn <<< \nput "a\\x41\\n" c\n\n\n
txn <<< \nput a b\nput a c\n\n\n
txn <<< \nput a 3 4 --lease 77\n\n\n
txn <<< \ndel a --prefix --from-key\n\n\n
txn <<< \n\n\n
txn <<< \n\n
txn
txn a

# Watches, compactions and mirrors.
put w 1
put w 2
del w
^9 watch w --rev 2
^1 watch w --rev 2 -w json --prev-kv
^37 watch w --rev 2 -w fields --prev-kv
^9 watch w --rev 2 --hex
^9 watch w x --rev 2
^9 watch w --prefix --rev 2 --progress-notify
^9 watch w x y --rev 2
watch w --rev 2 -w table
^12 watch w --rev 2 -- echo hi
watch w --rev 2 -- sh -c 'exit 3'
watch w --rev 2 -- nosuchcommand a
^12 watch w --rev 2 -- sh -c 'echo $ETCD_WATCH_KEY $ETCD_WATCH_EVENT_TYPE $ETCD_WATCH_VALUE'
watch w x --prefix
watch w --
watch
ETCDCTL_WATCH_RANGE_END=x watch
ETCDCTL_WATCH_KEY=w watch w
^9 ETCDCTL_WATCH_KEY=w watch --rev 2
^9 ETCDCTL_WATCH_KEY=w ETCDCTL_WATCH_RANGE_END=x watch --rev 2
^12 ETCDCTL_WATCH_KEY=w watch --rev 2 -- echo hi
^9 watch -i <<< watch w --rev 2\n
^9 watch --interactive <<< watch "w" x --rev 2\n
watch -i <<< watch w --\n
watch -i <<< foo x\n\nwatch\nwatch w x --prefix\nwatch w --bogus\n
watch -i
* compaction
compaction 5
compaction 5
compaction 9 --physical
compaction 999
compaction x
get a --rev 2
watch w --rev 2
watch w --rev 2 -w json
make-mirror $SERVER --prefix m/ --dest-prefix n/ --rev 2 --max-txn-ops 5
make-mirror $SERVER --no-dest-prefix --dest-prefix x
make-mirror $SERVER --rev 2 --dest-user ann:pw
make-mirror $SERVER --rev 2 --dest-user ann --dest-password pw --dest-insecure-transport=true
make-mirror $SERVER --dest-cert /nowhere --dest-key /nowhere
make-mirror $SERVER --dest-cacert /nowhere
make-mirror

# Leases.
** lease grant 100000
lease grant 100000
* lease timetolive $LEASE
put l/1 x --lease=$LEASE
put l/1 y --lease $LEASE
** lease timetolive $LEASE --keys
** lease keep-alive $LEASE --once
^1 lease keep-alive $LEASE
** lease list
* lease timetolive 77
* lease revoke $LEASE
lease revoke 77
lease revoke x
lease revoke
lease grant x
lease grant
lease grant -- -1
lease grant 99999999999
lease timetolive x
lease timetolive
* lease keep-alive 77
lease keep-alive 77 --once
lease keep-alive

# Locks and elections.
^2 lock k1
^2 lock k1 --ttl 5
lock k2 echo mine
lock k3 -- sh -c 'echo $ETCD_LOCK_REV'
lock k4 -- sh -c 'exit 3'
lock k5 nosuchcommand
lock k6 /tmp
lock k7 -- sh -c 'kill -9 $$'
^1 lock k9 -w json
lock
^2 elect e1 me
^1 elect e2 me -w json
elect e1 me -l
elect e1 --listen me
elect e1
elect

# Members.
** member list
member list --consistency s
member list --consistency x
member add
member add d e http://127.0.0.1:1
member add d
member add d --peer-urls x
member add d --peer-urls http://x
member update 1 --peer-urls http://127.0.0.1:1/p
member update 1 --peer-urls http://127.0.0.1:1,ftp://x:1
member add d --learner --peer-urls http://127.0.0.1:1,http://127.0.0.1:2
member list
member list -w table
member list -w fields
member promote $MEMBER
member promote 1
member promote x
member promote
member update $MEMBER
member update $MEMBER --peer-urls http://127.0.0.1:3
member update $MEMBER --peer-urls http://127.0.0.1:3 -w json
member update $MEMBER --peer-urls http://127.0.0.1:3 -w fields
member update x
member remove $MEMBER
member remove 1
member remove x
member remove
move-leader 1
move-leader x
move-leader
** alarm list
* alarm disarm
alarm list x
alarm disarm x
* downgrade validate 3.6
downgrade validate 3.5
downgrade validate x
downgrade validate ''
downgrade validate
downgrade validate 3.6 3.5
downgrade enable
downgrade enable 3.4
* downgrade cancel
* endpoint health
endpoint health --cluster
endpoint health --endpoints $DEAD,$SERVER --command-timeout 2s
endpoint health --endpoints $DEAD --command-timeout 100ms -w json
** endpoint status
endpoint status --cluster
endpoint status --endpoints $DEAD,$SERVER --command-timeout 2s
endpoint status --endpoints $DEAD --command-timeout 100ms -w json
endpoint status --endpoints $DEAD --command-timeout 100ms -w table
endpoint hashkv --endpoints $DEAD --command-timeout 100ms
defrag
defrag --cluster
defrag --endpoints $DEAD --command-timeout 100ms
snapshot save backup.db
snapshot save nowhere/backup.db
snapshot save backup.db --endpoints $SERVER,$SERVER
snapshot save
snapshot save backup.db --command-timeout 5s

# Checks. A successful check takes a minute, so these lines fail early.
put full/1 x
check perf --load s --prefix full/ --auto-compact --auto-defrag
check datascale --load small --prefix full/ --auto-compact --auto-defrag
check perf --load x
check datascale --load x

# Settings.
get a --endpoints ''
get a --endpoints $DEAD,$SERVER
get a --endpoints http://$SERVER
get a --endpoints=http://$SERVER/
get a --endpoints $DEAD --command-timeout 100ms
put a b --endpoints $DEAD --command-timeout 100ms
get a --endpoints $DEAD --user ann:pw --dial-timeout 100ms
get a --command-timeout 0s
get a --keepalive-time 5s --keepalive-timeout 5s --max-request-bytes 0
put a aaaaaaaaaaaaaaaaaaaa --max-request-bytes 10
get a --max-recv-bytes 10
get a --cert /nowhere --key /nowhere
get a --cert /nowhere
get a --cert ''
get a --key ''
get a --cacert ''
get a --cacert /nowhere
get a --insecure-transport=false --command-timeout 100ms
get a --insecure-transport=true --insecure-skip-tls-verify=false --insecure-discovery
get a --discovery-srv '' --discovery-srv-name x
get a --user ann:pw
get a --user ann --password pw
get a --user ann <<< pw\n
get a --auth-jwt-token abc
get a -w xml
get a -wjson
get a -w=json
ETCDCTL_WRITE_OUT=json get a
ETCDCTL_WRITE_OUT=json get a -w json
ETCDCTL_DIAL_TIMEOUT=x get a
ETCDCTL_NOTHING=x get a
ETCDCTL_API=3 get a
get a --debug

# Users.
user add ann:pw
user add ann:pw
user add :pw
user add bob --interactive=false <<< secret\n
user add carl <<< secret\nsecret\n
user add dora <<< secret\nother\n
user add dora <<< \n
* user add eve --new-user-password x
* user add fred --no-password
user add
user add a b
user add '' --no-password
* user list
user list x
* role add reader
role add reader
role add
* role grant-permission reader read a
role grant-permission reader write a b
role grant-permission reader readwrite p --prefix
role grant-permission reader readwrite q --from-key
role grant-permission reader read '' --prefix
role grant-permission reader READ x y
role grant-permission reader foo x
role grant-permission reader read
role grant-permission nobody read x
role grant-permission reader read x --prefix --from-key
role grant-permission reader read '' --prefix --from-key
role grant-permission reader read x y --prefix
role grant-permission reader read x y --from-key
* role get reader
role get root
role get nobody
role get
* role list
role list x
* user grant-role ann reader
user grant-role ann nobody
user grant-role nobody reader
user grant-role ann
* user get ann
* user get ann --detail
user get nobody
user get
* role revoke-permission reader a
role revoke-permission reader a b
role revoke-permission reader q --from-key
role revoke-permission reader p --prefix
role revoke-permission reader '' --prefix
role revoke-permission reader zz
role revoke-permission reader
* user passwd ann --interactive=false <<< pw2\n
user passwd ann <<< pw3\npw3\n
user passwd ann
user passwd
* auth status
auth status x
auth enable
auth enable x
user add root:root
auth enable
get a
--user root:root auth status
--user root:root role get root
--user root:root role get root -w json
--user root:bad get a
--user ann:pw3 get a
--user ann:pw3 put zz b
--user ann:pw3 watch zz
--user ann:pw3 watch zz -w json
--user ann:pw3 member list
--user ann:pw3 endpoint health
--user ann --password pw3 lease grant 10
ETCDCTL_USER=root:root get a
ETCDCTL_USER=root ETCDCTL_PASSWORD=root get a
get a --auth-jwt-token abc
watch a
endpoint health
endpoint status
auth disable
auth disable x
--user root:root auth disable
* user revoke-role ann reader
user revoke-role ann
* user delete eve
user delete
* role delete reader
role delete

# Unknown commands and flags.
gett a
foo bar
e
user
user foo
user li
mem lst
--bad get a
get -x
get a ---x
get a --=x
completion
completion foo
completion bash x
options x
completion bash
lock k8 -w table

# Mistakes that change the meaning of a command.
txn <<< \nget a
txn <<< \n\n\nget a\n\nget b\n\n
txn <<< ver("a") > "0" ver("b") = "1"\n\nget a\n\n\n
txn <<< ver("a") > "0" # a comment\n\nget a\n\n\n
del zz $DASHprefix
put zz $DASHtext
user add gina --interactive=false <<< \n
user add hugo:
endpoint health $DEAD
role revoke-permission reader a b c
"#;
