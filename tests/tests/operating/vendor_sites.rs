//! Builds each supported site and checks the vendor's requirements. The last test verifies that
//! each planted fault fails exactly one requirement.

use ha_tests::acceptance::{TOO_SLOW, Verdict, all, judge, run};
use ha_tests::require_root;

fn is_as_its_paper_asks(site: &str) {
    let looks = run(site, None);
    let failed = looks.iter().filter(|look| look.saw.is_err());
    let (slow, wrong): (Vec<_>, Vec<_>) = failed.partition(|look| {
        look.saw
            .as_ref()
            .is_err_and(|why| why.starts_with(TOO_SLOW))
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
    ha_tests::assert_timing!(Downtime, slow.is_empty(), "{slow:#?}");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn dispatcher_suite_meets_the_vendor_requirements() {
    require_root!("nginx", "openssl", "curl");
    is_as_its_paper_asks("dispatcher");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn blueprint_meets_the_vendor_requirements() {
    require_root!("nginx", "openssl", "curl");
    is_as_its_paper_asks("blueprint");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn imagenow_meets_the_vendor_requirements() {
    require_root!("curl");
    is_as_its_paper_asks("imagenow");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn each_breach_turns_its_own_row_red() {
    require_root!("nginx", "openssl", "curl");
    let requirements = all();
    for broken in requirements.iter().filter(|r| r.breach.is_some()) {
        let looks = run(broken.site().expect("a site"), broken.breach.as_ref());
        let red = requirements
            .iter()
            .filter(|r| judge(r, &looks) == Verdict::Fails);
        let red: Vec<&str> = red.map(|r| r.id.as_str()).collect();
        assert_eq!(red, [broken.id.as_str()]);
    }
}
