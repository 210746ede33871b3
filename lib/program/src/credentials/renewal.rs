//! Lets a program outlive its client certificate, if the files are renewed.
//!
//! A node refuses the calls of a connection whose certificate has expired, and no client retries such a call. So each
//! connection is made with the present files, and breaks shortly before their expiry. Clients retry after that.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::BoxFuture;
use jangbu_transport::{Io, TlsCredentials, TlsTransport, TokenSource, Transport};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};

use crate::clock;

/// How long before its certificate's expiry a connection breaks. It allows for a node whose clock is ahead.
const MARGIN_S: i64 = 10;

pub(super) struct RenewingTransport {
    pub(super) tls: TlsTransport,
    pub(super) credentials: Arc<TlsCredentials>,
}

impl Transport for RenewingTransport {
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Io>> {
        if let Err(error) = self.credentials.refresh(Duration::from_nanos(clock::now_ns())) {
            tracing::warn!(%error, "new certificate files can't be used; the old ones stay in use");
        }
        let connecting = self.tls.connect(address);
        let Some(expires_at_s) = self.tls.expires_at_s() else { return connecting };
        let usable_s = expires_at_s - MARGIN_S - clock::now_s();
        if usable_s <= 0 {
            // The certificate wasn't renewed in time. The node's refusal will say so.
            return connecting;
        }
        let breaks_at = Instant::now() + Duration::from_secs(usable_s as u64);
        Box::pin(async move { Ok(Box::new(ExpiringIo { io: connecting.await?, breaks_at }) as Io) })
    }

    fn token(&self) -> Option<&TokenSource> {
        self.tls.token()
    }
}

/// A connection whose writes fail from some time on. Even an idle connection writes, to answer the node's pings.
struct ExpiringIo {
    io: Io,
    breaks_at: Instant,
}

impl AsyncRead for ExpiringIo {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl AsyncWrite for ExpiringIo {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if Instant::now() >= self.breaks_at {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt as _;
    use jangbu_proto::identity::{Grant, Ledgers, Role, Roles};
    use jangbu_transport::{CertificateFiles, ClientAuth, Listener, TlsFiles};
    use tokio::io::AsyncWriteExt as _;

    use super::*;
    use crate::{
        credentials::{Credentials, plain_text},
        issuer::{self, Files, Validity},
    };

    #[tokio::test(start_paused = true)]
    async fn a_connection_ends_with_its_certificate_and_the_next_has_the_renewed_one() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        issuer::for_local_cluster(dir, "demo", [(1, "127.0.0.1")].into_iter()).unwrap();
        let ca = Files::client_ca(dir).certificate;
        let Files { certificate, key } = Files::node_to_clients(dir, 1);
        let files = TlsFiles { ca: ca.clone(), own: Some(CertificateFiles { certificate, key }) };
        let server =
            TlsTransport::to_hosts(plain_text(), TlsCredentials::open(files, ClientAuth::Required, None).unwrap());
        let Listener { address, incoming } = server.listen("127.0.0.1:0".into()).await.unwrap();
        tokio::spawn(incoming.for_each_concurrent(None, |mut accepted| async move {
            let _ = tokio::io::copy(&mut accepted.io, &mut tokio::io::sink()).await;
        }));

        let grant = Grant { name: "shop".into(), roles: Roles::of([Role::Reader]), ledgers: Ledgers::All };
        let issue = |days| issuer::client(dir, grant.clone(), Validity { days, renew: true }).unwrap();
        let Files { certificate, key } = issue(1);
        let credentials =
            Credentials { ca: Some(ca), cert: Some(certificate), key: Some(key), ..Credentials::default() };
        let client = credentials.transport().unwrap().unwrap();
        let mut old = client.connect(address.clone()).await.unwrap();
        issue(2);
        let mut renewed = client.connect(address).await.unwrap();

        old.write_all(b"a").await.unwrap();
        tokio::time::advance(Duration::from_hours(24)).await;
        old.write_all(b"a").await.unwrap_err();
        renewed.write_all(b"a").await.unwrap();
    }
}
