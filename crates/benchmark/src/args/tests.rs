//! Tests of the flags.

use super::*;

#[test]
fn clap_accepts_the_definitions_of_flags() {
    use clap::CommandFactory as _;
    Cli::command().debug_assert();
}

#[test]
fn rates_out_of_range_are_clamped() {
    assert_eq!(
        ["1e-30", "0.0001", "inf", "NaN", "-1"].map(rate),
        [1e-9, 1e-4, 1e9, 0.0, 0.0].map(Ok)
    );
    for (load, flag) in [("put", "rate"), ("stm", "rate"), ("watch", "put-rate")] {
        let is_accepted = |rate: &str| {
            Cli::try_parse_from(["benchmark", load, format!("--{flag}={rate}").as_str()]).is_ok()
        };
        for rate in ["0", "0.001", "100", "2147483647"] {
            assert!(is_accepted(rate), "{load} {rate}");
        }
        assert!(!is_accepted("fast"), "{load}");
    }
}
