package io.jangbu;

import java.security.SecureRandom;
import java.util.List;
import javax.net.ssl.KeyManager;
import javax.net.ssl.SNIHostName;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLContextSpi;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLServerSocketFactory;
import javax.net.ssl.SSLSessionContext;
import javax.net.ssl.SSLSocketFactory;
import javax.net.ssl.TrustManager;

/**
 * TLS settings under which the JDK checks each certificate against one name, also if a request's URL has an address.
 *
 * <p>Setting the server name (SNI) alone won't do: the JDK would then also accept a certificate for the address, which
 * comes from DNS and proves nothing.
 */
final class NamedTls extends SSLContextSpi {
    private final SSLContext inner;
    private final String name;

    private NamedTls(SSLContext inner, String name) {
        this.inner = inner;
        this.name = name;
    }

    /** Returns the settings for the host of a node's URL. */
    static SSLContext forHost(SSLContext tls, String host) {
        if (Addresses.isAddress(host)) {
            return tls;
        }
        String name = host.replaceFirst("\\.$", ""); // names in TLS have no final dot
        return new SSLContext(new NamedTls(tls, name), tls.getProvider(), tls.getProtocol()) {};
    }

    @Override
    protected SSLEngine engineCreateSSLEngine(String hostInUrl, int port) {
        return inner.createSSLEngine(name, port);
    }

    @Override
    protected SSLEngine engineCreateSSLEngine() {
        return inner.createSSLEngine(name, -1);
    }

    @Override
    protected SSLParameters engineGetDefaultSSLParameters() {
        SSLParameters parameters = inner.getDefaultSSLParameters();
        parameters.setServerNames(List.of(new SNIHostName(name)));
        return parameters;
    }

    @Override
    protected void engineInit(KeyManager[] keys, TrustManager[] trust, SecureRandom random) {
        throw new UnsupportedOperationException("the inner context is already initialized");
    }

    @Override
    protected SSLSocketFactory engineGetSocketFactory() {
        return inner.getSocketFactory();
    }

    @Override
    protected SSLServerSocketFactory engineGetServerSocketFactory() {
        return inner.getServerSocketFactory();
    }

    @Override
    protected SSLSessionContext engineGetClientSessionContext() {
        return inner.getClientSessionContext();
    }

    @Override
    protected SSLSessionContext engineGetServerSessionContext() {
        return inner.getServerSessionContext();
    }
}
