package config

// ProxyTLS is the section proxy.tls.
type ProxyTLS struct {
	// RootCAs lists PEM files whose certificates replace the system's CAs for upstream.
	RootCAs []string `is:"path"`

	Certificate, Key, InsecureSkipVerify Ignored `json:"-"`
}

// checkIgnoredProxyKeys says what happens instead of Distribution's features that the cache lacks.
// They are no errors, because "fsck" and "import" read the configuration of Distribution's cache.
func (d *decoder) checkIgnoredProxyKeys() {
	for _, ignored := range []struct{ key, instead string }{
		{"proxy.evictionpolicy", "this cache has no size limit, and images expire after proxy.ttl; for a limit, use mirror.registries with mirror.space"},
		{"proxy.trustedredirects", "a public upstream may never redirect this cache to a private address, unless the cache uses an HTTP proxy"},
		{"proxy.tls.certificate", "the cache sends no client certificate; use a login, or a proxy that adds the certificate"},
		{"proxy.tls.insecureskipverify", "the cache always verifies upstream; add its certificate to proxy.tls.rootcas"},
	} {
		if d.isSet(ignored.key) {
			d.warn(ignored.key, "ignored: "+ignored.instead)
		}
	}
}
