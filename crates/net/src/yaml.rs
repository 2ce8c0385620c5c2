//! The limits of a YAML file. The library that loads one is recursive, and copies the value of each alias.

use saphyr_parser::{Event, Parser};
use std::collections::HashMap;

const LEVELS_MAX: usize = 100;
const VALUES_MAX: usize = 1_000_000;

/// The size of a value, with its aliases expanded.
#[derive(Clone, Copy, Default)]
struct Size {
    levels: usize,
    values: usize,
}

/// Checks that a text is small enough to be loaded. Errors of its syntax are left to the loader.
///
/// # Errors
/// The limit and the line.
pub fn check_yaml_limits(text: &str) -> Result<(), String> {
    // The maps and lists that have not ended, each with its anchor and the size of its content so far.
    let mut open: Vec<(usize, Size)> = Vec::new();
    let (mut anchors, mut total) = (HashMap::<usize, Size>::new(), 0);
    for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
        let ended = match event {
            Event::MappingStart(anchor, ..) | Event::SequenceStart(anchor, ..) => {
                open.push((anchor, Size { levels: 1, values: 1 }));
                total += 1;
                None
            }
            Event::MappingEnd | Event::SequenceEnd => open.pop(),
            Event::Scalar(_, _, anchor, _) => {
                total += 1;
                Some((anchor, Size { levels: 0, values: 1 }))
            }
            Event::Alias(anchor) => {
                let size = anchors.get(&anchor).copied().unwrap_or_default();
                total += size.values;
                Some((0, size))
            }
            _ => None,
        };
        let line = span.start.line();
        if open.len() + ended.map_or(0, |(_, size)| size.levels) > LEVELS_MAX {
            return Err(format!("line {line} is nested more than {LEVELS_MAX} levels deep"));
        }
        if total > VALUES_MAX {
            return Err(format!("line {line} makes the file exceed {VALUES_MAX} values"));
        }
        if let Some((anchor, size)) = ended {
            anchors.insert(anchor, size);
            if let Some((_, outer)) = open.last_mut() {
                outer.levels = outer.levels.max(size.levels + 1);
                outer.values += size.values;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deep_maps_and_growing_aliases_are_refused() {
        let nested =
            |levels| String::from_iter((0..levels).map(|level| " ".repeat(level) + "a:\n"));
        assert_eq!(check_yaml_limits(&nested(100)), Ok(()));
        let error = check_yaml_limits(&nested(3000)).unwrap_err();
        assert_eq!(error, "line 101 is nested more than 100 levels deep");
        for (copies, limit) in [(1, "100 levels"), (2, "1000000 values")] {
            let line = |n| format!("a{n}: &a{n} [{}]\n", format!("*a{}, ", n - 1).repeat(copies));
            let text = "a0: &a0 x\n".to_owned() + &String::from_iter((1..200).map(line));
            assert!(check_yaml_limits(&text).unwrap_err().contains(limit));
        }
        assert_eq!(check_yaml_limits("a: [1"), Ok(()));
    }
}
