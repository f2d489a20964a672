//! A listener on a name with several addresses. A list of addresses stands for the answer of the resolver.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use headwater_env::net::{connect, listen};

/// No machine has this address (RFC 5737).
const ABSENT: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 1);

/// Returns two addresses of this machine; if it has IPv6, those of `localhost` on Windows and macOS.
fn localhost(port: u16) -> [SocketAddr; 2] {
    let has_ipv6 = std::net::TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok();
    let first: IpAddr = if has_ipv6 { Ipv6Addr::LOCALHOST.into() } else { [127, 0, 0, 2].into() };
    [(first, port).into(), (Ipv4Addr::LOCALHOST, port).into()]
}

#[tokio::test]
async fn every_address_of_a_name_gets_the_same_free_port() {
    let listener = listen(&[localhost(0), localhost(0)].concat()[..]).await.unwrap();
    let first = listener.local_addr().unwrap();
    assert_eq!(first.ip(), Ipv4Addr::LOCALHOST);
    for address in localhost(first.port()) {
        let _stream = connect(&address.ip().to_string(), address.port()).await.unwrap();
        assert_eq!(listener.accept().await.unwrap().0.local_addr().unwrap(), address);
    }
}

#[tokio::test]
async fn a_port_in_use_at_one_address_is_an_error() {
    for taken in localhost(0) {
        let other = listen(taken).await.unwrap();
        let taken = other.local_addr().unwrap();
        let error = listen(&localhost(taken.port())[..]).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::AddrInUse);
        assert!(error.to_string().ends_with(&format!(":{}", taken.port())), "{error}");
    }
}

#[tokio::test]
async fn addresses_that_the_machine_lacks_are_skipped() {
    let absent = SocketAddr::from((ABSENT, 0));
    let listener = listen(&[absent, localhost(0)[0]][..]).await.unwrap();
    let addresses = listener.local_addrs().unwrap();
    assert_eq!(Vec::from_iter(addresses.iter().map(SocketAddr::ip)), [localhost(0)[0].ip()]);
    assert_eq!(listen(absent).await.unwrap_err().kind(), ErrorKind::AddrNotAvailable);
}

#[tokio::test]
async fn a_busy_address_does_not_starve_another() {
    let listener = listen(&localhost(0)[..]).await.unwrap();
    let [quiet, busy] = localhost(listener.local_addr().unwrap().port());
    let mut streams = vec![connect(&quiet.ip().to_string(), quiet.port()).await.unwrap()];
    // The runtime may take any time to notice the first connection. Until then, another one always waits.
    loop {
        streams.push(connect(&busy.ip().to_string(), busy.port()).await.unwrap());
        if listener.accept().await.unwrap().0.local_addr().unwrap() == quiet {
            break;
        }
        assert!(streams.len() < 100, "the connection is never accepted");
    }
}
