//! Malformed or oversized input does not harm the agent. Uses one agent on loopback.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use ha_tests::servers::nginx::noise;
use ha_tests::site::Site;

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn garbage_closes_its_connection_and_nothing_else() {
    let mut site = Site::start();
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    let mut kept = TcpStream::connect(site.front).expect("a session that must survive");
    kept.set_read_timeout(Some(Duration::from_secs(2)))
        .expect("a bound");
    for seed in 0..60 {
        let noise = noise(1 + (seed as usize * 37) % 3000, seed);
        let bytes = match seed % 4 {
            0 => noise,
            1 => [preface.clone(), noise].concat(),
            2 => b"GET / HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(),
            // A frame that announces far more than follows.
            _ => [
                preface.clone(),
                vec![0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 1],
                noise,
            ]
            .concat(),
        };
        let mut stream = TcpStream::connect(site.listen).expect("the agent's port accepts");
        stream
            .set_read_timeout(Some(Duration::from_secs(5)))
            .expect("a bound");
        // The agent may close while we are still writing.
        let _ = stream.write_all(&bytes);
        let _ = stream.shutdown(std::net::Shutdown::Write);
        let began = Instant::now();
        let mut rest = Vec::new();
        let _ = stream.take(1 << 20).read_to_end(&mut rest);
        ha_tests::assert_timing!(
            Latency,
            began.elapsed() < Duration::from_secs(5),
            "garbage {seed} was left hanging"
        );
    }
    kept.write_all(b"still").expect("the session is there");
    let mut answer = [0; 5];
    kept.read_exact(&mut answer).expect("and carries bytes");
    assert!(
        site.agent.ended().is_none(),
        "the agent ended:\n{}",
        site.agent.tail()
    );
    site.serves();
    assert!(
        !site.agent.tail().contains("panicked"),
        "{}",
        site.agent.tail()
    );
}

/// An oversized request is refused before it is proposed, or it would stop the leader.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn oversized_requests_are_refused_without_harm() {
    let mut site = Site::start();
    let refused = site.cli(&["drain", "b/s", "--force", "--reason", &"x".repeat(20_000)]);
    assert!(
        refused.code == Some(2) && refused.stderr.contains("20000 bytes: at most 1024"),
        "{refused:?}"
    );

    let text = std::fs::read_to_string(site.data().with_file_name("cluster.toml"))
        .expect("the cluster's file");
    let large = site.data().with_file_name("large.toml");
    for (servers, fits) in [(4_000, true), (20_000, false)] {
        let mut file = text.clone();
        for n in 0..servers {
            file.push_str(&format!("[[backend.server]]\nname = \"server-number-{n}\"\naddress = \"127.0.0.1\"\nport = 9\n"));
        }
        std::fs::write(&large, &file).expect("a file");
        let applied = site.cli(&["apply", "--yes", &large.to_string_lossy()]);
        if fits {
            applied
                .ok()
                .unwrap_or_else(|why| panic!("{} bytes: {why}", file.len()));
        } else {
            assert!(
                applied.code == Some(8) && applied.text().contains("use at most 1048576"),
                "{} bytes: {}",
                file.len(),
                applied.text()
            );
        }
        assert!(
            site.agent.ended().is_none(),
            "the agent ended:\n{}",
            site.agent.tail()
        );
        site.holds();
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_second_agent_on_the_same_data_is_refused() {
    let site = Site::start();
    let refused = site
        .ha_agent("run")
        .ok()
        .expect_err("two agents on one data_dir");
    assert!(refused.contains("in use by another process"), "{refused}");
    site.serves();
}
