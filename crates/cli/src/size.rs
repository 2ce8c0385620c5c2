//! Formats sizes in decimal units, as etcdctl does.
//!
//! Source: `github.com/dustin/go-humanize`.

/// Formats a size in decimal units, as in `2.1 GB`.
///
/// Compat: like etcdctl, reinterprets a negative number as unsigned. So a quota of -1, which means no limit, is shown
/// as `18 EB`.
#[must_use]
pub fn size(bytes: i64) -> String {
    let bytes = bytes.cast_unsigned();
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let (mut unit, mut names) = (1_u64, ["B", "kB", "MB", "GB", "TB", "PB", "EB"].iter());
    let mut name = names.next().copied().unwrap_or_default();
    while bytes / unit >= 1000 {
        unit *= 1000;
        name = names.next().copied().unwrap_or_default();
    }
    // The size in tenths of `unit`, rounded to the nearest tenth. A tie is rounded up.
    let tenths = (u128::from(bytes) * 20 / u128::from(unit)).div_ceil(2);
    if tenths < 100 {
        return format!("{}.{} {name}", tenths / 10, tenths % 10);
    }
    // A size of 10 units or more has no decimal place. As in Go, the rounded tenths are rounded again, and a tie is
    // now rounded to the even number.
    let (whole, last_digit) = (tenths / 10, tenths % 10);
    let rounds_up = last_digit > 5 || (last_digit == 5 && whole % 2 == 1);
    format!("{} {name}", whole + u128::from(rounds_up))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_rounded_and_formatted_with_decimal_units() {
        let check = |bytes, want: &str| assert_eq!(size(bytes), want);
        check(9, "9 B");
        check(20_480, "20 kB");
        check(16_384, "16 kB");
        check(2_147_483_648, "2.1 GB");
        check(6_100_000, "6.1 MB");
        check(999, "999 B");
        check(82_854_982, "83 MB");
        check(1000, "1.0 kB");
        check(9_949, "9.9 kB");
        check(9_950, "10 kB");
        check(999_999, "1000 kB");
        check(-1, "18 EB");
    }
}
