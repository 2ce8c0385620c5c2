//! The functions that convert names, values and commands, with random input.

use process::{Options, Server, subject};
use quorate_console_tests::{Browser, base64, free_url};
use saphyr::{LoadableYamlNode as _, Yaml};
use serde_json::{Map, Value, json};
use std::process::Command;
use testkit::Rng;

/// Opens a console, whose page can import its modules.
fn open() -> (Server, Browser) {
    let url = free_url();
    let flag = format!("--listen-console-urls={url}");
    let server = Server::start(&subject(), Options::without_sync().flag(&flag));
    let browser = Browser::start();
    browser.open(&format!("{url}/#keys"));
    browser.see("1 of 1 healthy");
    (server, browser)
}

/// Returns random bytes, among them many that have a meaning in names, shells and markup.
fn random_bytes(rng: &mut Rng) -> Vec<u8> {
    let pieces: [&[u8]; 16] = [
        b"a",
        b"/",
        b" ",
        b"\\",
        b"\\x41",
        b"'",
        b"\"",
        b"$(id)",
        b"\0",
        b"\n",
        b"\xff",
        b"-",
        b"%2f",
        "\u{202e}".as_bytes(),
        "\u{301}".as_bytes(),
        "\u{1f600}".as_bytes(),
    ];
    (0..=rng.below(6)).flat_map(|_| rng.pick(&pieces).to_vec()).collect()
}

#[test]
fn names_links_and_commands_keep_all_bytes() {
    let (_server, browser) = open();
    let mut rng = Rng::new(42);
    let names: Vec<Vec<u8>> = (0..2000).map(|_| random_bytes(&mut rng)).collect();
    let encoded: Vec<String> = names.iter().map(base64).collect();
    let results = browser.run_async(&format!(
        "const bytes = await import('/bytes.js');
         const {{ quote }} = await import('/command.js');
         return {}.map((text) => {{
           const name = bytes.fromBase64(text);
           return [bytes.toBase64(bytes.parseName(bytes.nameText(name))), bytes.toBase64(bytes.fromLink(bytes.toLink(name))),
             bytes.nameText(name), quote(name)];
         }});",
        json!(encoded)
    ));
    let results = results.as_array().expect("a list");
    let text = |index: usize, field: usize| results[index][field].as_str().expect("a text");
    let mut script = String::new();
    for (index, expected) in encoded.iter().enumerate() {
        assert_eq!(
            (text(index, 0), text(index, 1)),
            (&**expected, &**expected),
            "{:?}",
            names[index]
        );
        let shown = text(index, 2);
        let is_hidden = |character: char| character.is_control() || character == '\u{202e}';
        assert!(!shown.contains(is_hidden), "{shown:?}");
        // An argument cannot contain a zero byte.
        if !names[index].contains(&0) {
            script += &format!("printf '%s\\0' {}\n", text(index, 3));
        }
    }
    let output = Command::new("bash").arg("-c").arg(script).output().expect("there is a shell");
    let names: Vec<&[u8]> =
        names.iter().map(Vec::as_slice).filter(|name| !name.contains(&0)).collect();
    let printed: Vec<&[u8]> = output.stdout.split(|byte| *byte == 0).collect();
    assert_eq!(printed[..names.len()], names);

    // The shell would pass an empty prefix, and so restore all keys.
    let undo = browser.run_async(
        "const { undoCommand } = await import('/command.js');
         return undoCommand(Uint8Array.of(0), Uint8Array.of(1), 5);",
    );
    assert_eq!(undo, Value::Null);
    // A key that looks like a flag stays a key.
    let undo = browser.run_async(
        "const { undoCommand } = await import('/command.js');
         return undoCommand(new TextEncoder().encode('--rev'), new Uint8Array(), 5);",
    );
    assert_eq!(undo, "quoratectl undo --revision 5 -- --rev");
}

fn random_json(rng: &mut Rng, depth: usize) -> Value {
    let texts = [
        "",
        "a",
        "true",
        "NO",
        "12",
        "-",
        "- a",
        "a: b",
        "a #b",
        "#",
        "a\nb",
        "a\n",
        "a \nb",
        "\n",
        " a",
        "a ",
        "'",
        "\"",
        "{",
        "[a]",
        "*",
        "&a",
        "!a",
        "|",
        ">",
        "%",
        "@",
        "`",
        "~",
        "null",
        "1e3",
        "0x1f",
        ".5",
        "\t",
        "\u{7f}",
        "\u{e9}",
        "a\n\n",
        "2001-01-01",
        "=",
        "<<",
        "a:",
        "?",
        "a,b",
        "---",
        "...",
        "\u{2028}",
        "/a/b",
    ];
    match rng.below(if depth == 0 { 4 } else { 6 }) {
        0 => json!(rng.between(-5, 1000)),
        1 => {
            [json!(null), json!(true), json!(1.5), json!([]), json!({})][rng.below(5_usize)].clone()
        }
        2 | 3 => json!(rng.pick(&texts)),
        4 => (0..rng.below(4)).map(|_| random_json(rng, depth - 1)).collect(),
        _ => {
            let members = (0..rng.below(4))
                .map(|_| (rng.pick(&texts).to_owned(), random_json(rng, depth - 1)));
            Value::Object(members.collect::<Map<_, _>>())
        }
    }
}

/// Converts YAML to JSON.
fn value(yaml: &Yaml<'_>) -> Value {
    if let Some(items) = yaml.as_vec() {
        return items.iter().map(value).collect();
    }
    if let Some(members) = yaml.as_mapping() {
        let name = |key: &Yaml<'_>| {
            key.as_str().map_or_else(|| format!("no text: {key:?}"), str::to_owned)
        };
        return Value::Object(members.iter().map(|(key, item)| (name(key), value(item))).collect());
    }
    let number =
        yaml.as_integer().map(Value::from).or_else(|| yaml.as_floating_point().map(Value::from));
    let scalar = number.or_else(|| yaml.as_bool().map(Value::from));
    scalar.or_else(|| yaml.as_str().map(Value::from)).unwrap_or(Value::Null)
}

#[test]
fn json_and_yaml_have_the_same_value() {
    let (_server, browser) = open();
    let mut rng = Rng::new(43);
    // Texts alone are shown as they are.
    let values: Vec<Value> = (0..3000).map(|_| json!([random_json(&mut rng, 3)])).collect();
    let texts: Vec<String> = values.iter().map(Value::to_string).collect();
    let results = browser.run_async(&format!(
        "const {{ errorPosition, parse, split, toJson, toYaml }} = await import('/json.js');
         const isValid = (text) => {{ try {{ JSON.parse(text); return true; }} catch {{ return false; }} }};
         return {}.map((text, i) => {{
           const lines = split(text);
           if (lines.join(lines.text) !== text) return [];
           const at = i % text.length;
           const damaged = text.slice(0, at) + text.slice(at + 1);
           return errorPosition(damaged) < 0 === isValid(damaged) ? [toJson(parse(text)), toYaml(parse(text))] : [damaged];
         }});",
        json!(texts)
    ));
    for (index, expected) in values.iter().enumerate() {
        let [json, yaml] = [0, 1].map(|field| results[index][field].as_str().expect("a text"));
        assert_eq!(serde_json::from_str::<Value>(json).expect(json), *expected);
        let parsed = Yaml::load_from_str(yaml).unwrap_or_else(|error| panic!("{error}: {yaml}"));
        assert_eq!(value(&parsed[0]), *expected, "{yaml}");
    }
}

#[test]
fn differences_lead_from_one_text_to_the_other() {
    let (_server, browser) = open();
    let wrong = browser.run_async(
        "const { diff, merge, restoreLineEnds } = await import('/diff.js');
         let seed = 44;
         const below = (bound) => { seed = (seed * 48271) % 2147483647; return seed % bound; };
         const random = () => Array.from({ length: 1 + below(12) }, () => 'abc'[below(3)]);
         for (let round = 0; round < 5000; round += 1) {
           const [before, after] = [random().join('\\n'), random().join('\\n')];
           const lines = diff(before, after);
           const side = (sign) => lines.filter(([one]) => one !== sign).map(([, line]) => line).join('\\n');
           if (side('+') !== before || side('-') !== after) return [before, after];
           if (merge(before, after, before).text !== after || merge(before, before, after).text !== after) return [before, after];
           const mixed = random().flatMap((line) => [line, ['\\r\\n', '\\n', '\\r'][below(3)]]).slice(0, -1).join('');
           if (restoreLineEnds(mixed.replace(/\\r\\n?/g, '\\n'), mixed) !== mixed) return mixed;
         }
         const base = ['1', '2', '3', '4', '5'].join('\\n');
         const merged = merge(base, base.replace('1', 'one'), base.replace('5', 'five'));
         return merged.text === 'one\\n2\\n3\\n4\\nfive' && merged.conflicts === 0 ? 'fine' : merged;",
    );
    assert_eq!(wrong, "fine");
}

/// Values come from any client, so no bytes may stop the page.
#[test]
fn random_bytes_are_never_an_error() {
    let (_server, browser) = open();
    let result = browser.run_async(
        "const { describe } = await import('/kubernetes.js');
         const { displayText, previews, valueDiff } = await import('/value.js');
         const [text, compact, spaced] = ['a' + '\u{65e5}'.repeat(200), '{\"a\":1}', '{\"a\": 1}'].map((one) => new TextEncoder().encode(one));
         const [start] = await previews([text]);
         if (!start.startsWith('a\u{65e5}')) return start;
         if (!(await valueDiff(compact, spaced)).querySelector('ins')) return 'The texts differ.';
         let seed = 45;
         const below = (bound) => { seed = (seed * 48271) % 2147483647; return seed % bound; };
         const header = [0x6b, 0x38, 0x73, 0, 0x0a, 4, 0x0a, 2, 0x76, 0x31];
         const values = Array.from({ length: 20000 }, () => {
           const random = Array.from({ length: below(60) }, () => (below(3) ? [1, 8, 0x0a, 0x12, 2, 4][below(6)] : below(256)));
           return Uint8Array.from(below(4) ? [...header, 0x12, random.length, ...random] : random);
         });
         const texts = [...await previews(values), ...values.map((value) => displayText(value, {}))];
         for (const value of values.slice(0, 200)) texts.push(displayText(value, (await describe([value]))[0]));
         if (texts.some((one) => typeof one !== 'string')) return 'A value has no text.';
         return 'fine';",
    );
    assert_eq!(result, "fine");
}

#[test]
fn values_with_many_lines_or_levels_are_shown() {
    let (_server, browser) = open();
    let result = browser.run_async(
        "const { diff, merge } = await import('/diff.js');
         const { displayText } = await import('/value.js');
         const lines = Array.from({ length: 300_000 }, (_, i) => i % 10);
         const [before, after] = [lines, ['a', ...lines.slice(1, -1), 'b']].map((one) => one.join('\\n'));
         if (diff(before, after).length !== 300_002) return 'The difference is wrong.';
         if (merge(before, before, after).text !== after) return 'The merged text is wrong.';
         // Firefox throws an error of another type if functions call each other too often.
         RangeError.prototype.name = 'InternalError';
         window.RangeError = class {};
         const nested = '['.repeat(1e5) + ']'.repeat(1e5);
         return displayText(new TextEncoder().encode(nested), {}) === nested ? 'fine' : 'The value is wrong.';",
    );
    assert_eq!(result, "fine");
}
