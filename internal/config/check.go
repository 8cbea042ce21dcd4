package config

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

const (
	defaultRepositories = 20
	maxRepositories     = 1000
)

// check finds problems that would otherwise cause a failure later: inconsistent values and unusable
// files.
func (d *decoder) check(c *Config, root *yaml.Node) {
	d.checkHTTP(&c.HTTP)
	d.checkTLS(&c.HTTP.TLS)
	d.checkAuth(&c.Auth)
	d.checkOIDC(c)
	d.checkBucket(c)
	d.checkEndpoints(c)
	d.checkSignatures(c.Signatures)
	d.checkHealthNames(&c.Health)
	d.checkValidation(&c.Validation)
	if n := c.Metrics.Repositories; n < 0 || n > maxRepositories {
		d.bad("metrics.repositories", n, fmt.Sprintf("a number up to %d", maxRepositories))
	}
	if keep := c.Log.Keep; keep > 0 && keep < 24*time.Hour { // A user who writes 12m may mean months.
		d.bad("log.keep", d.places["log.keep"].value, "a time of at least 1d, as in 365d, or 0 to stop recording")
	}
	d.checkMiddleware(yamldoc.Get(root, "middleware"))
	if enabledEntries(yamldoc.Get(yamldoc.Get(root, "log"), "hooks")) {
		d.warn("log.hooks", "ignored: this registry does not send mail; see deploy/monitoring for alerts")
	}
}

// enabledEntries reports whether a YAML list has at least one entry without "disabled: true".
func enabledEntries(list *yaml.Node) bool {
	return !yamldoc.IsNull(list) && slices.ContainsFunc(list.Content, func(entry *yaml.Node) bool {
		s, _ := yamldoc.Text(yamldoc.Get(entry, "disabled"))
		disabled, _ := yamldoc.ParseBool(s)
		return !disabled
	})
}

// checkMiddleware rejects registry and repository middleware, because ignoring it could change who
// may do what. Storage middleware only changes where clients download content from, so it is
// ignored with a warning.
func (d *decoder) checkMiddleware(section *yaml.Node) {
	if yamldoc.IsNull(section) {
		return
	}
	if section.Kind != yaml.MappingNode {
		d.bad("middleware", section, "the keys registry, repository, storage")
		return
	}
	for i := 0; i < len(section.Content); i += 2 {
		name, entries := section.Content[i].Value, section.Content[i+1]
		key := "middleware." + name
		d.places[key] = place{section.Content[i].Line, d.variables[entries], entries}
		switch {
		case name != "storage" && name != "registry" && name != "repository":
			d.unknown(key, name, []string{"registry", "repository", "storage"})
		case !enabledEntries(entries):
		case name == "storage":
			d.warn(key, "ignored: clients download from the registry itself")
		default:
			d.refuse(key, "this registry does not support middleware; remove the key")
		}
	}
}

// hostPort reports a mistake for the given key unless addr is a valid host:port to listen on.
func (d *decoder) hostPort(key, addr string) {
	host, port, err := net.SplitHostPort(addr)
	if err == nil {
		_, err = net.LookupPort("tcp", port)
	}
	if err != nil || strings.ContainsAny(host, " *") {
		d.bad(key, addr, "host:port, such as "+DefaultListen+", or :5000 for all addresses")
	}
}

func (d *decoder) checkHTTP(h *HTTP) {
	if h.Net != "unix" {
		d.hostPort("http.addr", h.Addr)
	}
	if h.Debug.Addr != "" {
		d.hostPort("http.debug.addr", h.Debug.Addr)
		if h.Debug.Addr == h.Addr && !strings.HasSuffix(h.Addr, ":0") {
			d.bad("http.debug.addr", h.Debug.Addr, "another address than http.addr")
		}
	}
	if h.TLS.Redirect != "" {
		d.hostPort("http.tls.redirect", h.TLS.Redirect)
	}
	if p := h.Debug.Prometheus.Path; p != "" && !strings.HasPrefix(p, "/") {
		d.bad("http.debug.prometheus.path", p, "a path, such as /metrics")
	}
	if h.Prefix != "" && !strings.HasPrefix(h.Prefix, "/") {
		d.bad("http.prefix", h.Prefix, "a path, such as /registry/")
	}
	if h.Host != "" && !isURL(h.Host) {
		d.bad("http.host", h.Host, "the registry's address as its users see it, such as "+exampleHost)
	}
	// Remove a trailing /v2, because users often set http.host to the URL of the API rather than to
	// the URL of the registry.
	if base, isAPI := strings.CutSuffix(strings.TrimSuffix(h.Host, "/"), "/v2"); isAPI {
		h.Host = base
	}
	if _, err := h.Trusted(); err != nil {
		d.refuse("http.trustedproxies", err.Error())
	}
}

// TrustUnix is the entry of http.trustedproxies that trusts all connections to a Unix socket.
const TrustUnix = "unix"

// Trusted returns the entries of TrustedProxies as networks, except for the entry "unix". It fails
// if any other entry is neither an IP address nor a CIDR prefix.
func (h *HTTP) Trusted() (networks []netip.Prefix, err error) {
	for _, s := range h.TrustedProxies {
		if s == TrustUnix {
			continue
		}
		network, nerr := netip.ParsePrefix(s)
		if nerr != nil {
			var a netip.Addr
			if a, nerr = netip.ParseAddr(s); nerr == nil {
				network = netip.PrefixFrom(a, a.BitLen())
			}
		}
		if nerr != nil {
			return nil, fmt.Errorf("bad value %q; expected an address or a network, such as 10.0.0.0/8, or %s", s, TrustUnix)
		}
		networks = append(networks, network.Masked())
	}
	return networks, nil
}

// TLSVersions maps the values of http.tls.minimumtls to the constants of crypto/tls.
var TLSVersions = map[string]uint16{"": tls.VersionTLS12, "tls1.2": tls.VersionTLS12, "tls1.3": tls.VersionTLS13}

// ClientAuth maps the values of http.tls.clientauth to the constants of crypto/tls.
var ClientAuth = map[string]tls.ClientAuthType{
	"":                               tls.RequireAndVerifyClientCert,
	"request-client-cert":            tls.RequestClientCert,
	"require-any-client-cert":        tls.RequireAnyClientCert,
	"verify-client-cert-if-given":    tls.VerifyClientCertIfGiven,
	"require-and-verify-client-cert": tls.RequireAndVerifyClientCert,
}

// CipherSuite returns the ID of the named TLS cipher suite, and whether http.tls.ciphersuites may
// list that suite. Like Distribution, it allows the suites that Go considers insecure, because old
// clients need them. However, it never allows suites with RC4, or suites that combine CBC with
// SHA-256.
func CipherSuite(name string) (id uint16, ok bool) {
	for _, s := range slices.Concat(tls.CipherSuites(), tls.InsecureCipherSuites()) {
		if s.Name == name {
			return s.ID, !strings.Contains(name, "RC4") && !strings.HasSuffix(name, "CBC_SHA256")
		}
	}
	return 0, false
}

// checkTLS checks the http.tls section and the files that it names.
func (d *decoder) checkTLS(t *TLS) {
	acme := t.LetsEncrypt.CacheFile != ""
	switch given := t.Certificate != "" || t.Key != ""; {
	case acme && given:
		d.refuse("http.tls", "certificate and letsencrypt cannot be combined; remove one")
	case given && (t.Certificate == "" || t.Key == ""):
		d.refuse("http.tls", "certificate and key are both needed")
	case !given && !acme && len(t.LetsEncrypt.Hosts) > 0:
		d.missing("http.tls.letsencrypt.cachefile", ": there would be no TLS; give a directory for the certificates")
	case !given && !acme && len(t.ClientCAs) > 0:
		d.refuse("http.tls.clientcas", "given without http.tls.certificate: no client would be asked for a certificate")
	}
	if t.Certificate != "" && t.Key != "" && !acme {
		if _, err := credentials.LoadKeyPair(t.Certificate, t.Key); err != nil {
			d.refuse("http.tls.certificate, http.tls.key", err.Error())
		}
	}
	for _, file := range t.ClientCAs {
		if err := credentials.AddCertificates(x509.NewCertPool(), file); err != nil {
			d.refuse("http.tls.clientcas", err.Error())
		}
	}
	for _, name := range t.CipherSuites {
		if _, ok := CipherSuite(name); !ok {
			d.bad("http.tls.ciphersuites", name, "names of cipher suites from the Go package crypto/tls")
		}
	}
}

// checkAuth checks that at most one of auth.htpasswd and auth.token is configured. It also checks
// that the configured section has its required keys, and that the files that it names exist.
func (d *decoder) checkAuth(a *Auth) {
	// A section whose keys are all commented out decodes to nil, which would silently disable
	// authentication. Create an empty section instead, so that its missing keys are reported below.
	if d.has("auth.htpasswd") && a.HTPasswd == nil {
		a.HTPasswd = new(HTPasswd)
	}
	if d.has("auth.token") && a.Token == nil {
		a.Token = new(Token)
	}
	d.checkAccounts(a)
	needs := func(key, example string) {
		if !d.given(key) {
			d.missing(key, "; "+d.addition(key, example))
		}
	}
	exists := func(key, path string) {
		if _, err := os.Stat(path); path != "" && err != nil {
			d.refuse(key, err.Error())
		}
	}
	switch {
	case a.HTPasswd != nil && a.Token != nil:
		d.refuse("auth", "bad value; expected one of htpasswd and token, with its keys below it")
	case a.HTPasswd != nil:
		needs("auth.htpasswd.path", "./htpasswd")
		needs("auth.htpasswd.realm", "registry")
		// Refuse a missing file, because Distribution's code would create it with a generated
		// password, and log that password.
		if _, err := os.Stat(a.HTPasswd.Path); a.HTPasswd.Path != "" && os.IsNotExist(err) {
			d.refuse("auth.htpasswd.path", err.Error()+`; create it with "user add NAME --file FILE"`)
		} else {
			exists("auth.htpasswd.path", a.HTPasswd.Path)
		}
	case a.Token != nil:
		needs("auth.token.issuer", "auth.example.org")
		needs("auth.token.realm", "https://auth.example.org/token")
		needs("auth.token.service", "registry.example.org")
		exists("auth.token.rootcertbundle", a.Token.RootCertBundle)
		if a.Token.HasRemoteKeys() {
			d.checkKeysURL(a.Token.JWKS)
		} else {
			exists("auth.token.jwks", a.Token.JWKS)
		}
		if a.Token.RootCertBundle == "" && a.Token.JWKS == "" {
			d.missing("auth.token.rootcertbundle", "; give this key or jwks, with the keys that sign tokens")
		}
	}
}

// checkEndpoints checks the addresses of other servers that the registry talks to.
func (d *decoder) checkEndpoints(c *Config) {
	for i, e := range c.Notifications.Endpoints {
		key := fmt.Sprintf("notifications.endpoints[%d].", i)
		if e.Name == "" {
			d.missing(key+"name", "")
		}
		if e.URL == "" {
			d.missing(key+"url", "")
		}
		if e.Secret != "" && e.Secret.Key() == nil {
			d.refuse(key+"secret", `bad value; expected whsec_ and 24 to 64 bytes in Base64, as from: echo "whsec_$(openssl rand -base64 32)"`)
		}
		if e.Secret == "" && d.has(key+"secret") {
			d.warn(key+"secret", "the value is empty, so the events are not signed; give a secret, or remove the key")
		}
		d.checkIgnored(key, &e)
		d.checkProblemsEndpoint(key, &e)
	}
	if u := c.Proxy.RemoteURL; u != "" && !isURL(u) {
		d.bad("proxy.remoteurl", u, "an address, such as https://registry-1.docker.io")
	} else if u != "" && isOwnAddress(u, &c.HTTP) {
		d.bad("proxy.remoteurl", u, "the address of another registry; this is the address of this one")
	}
	for _, a := range c.Proxy.Aliases {
		if strings.Contains(a, "/") {
			d.bad("proxy.aliases", a, "the host of a registry, such as docker.io or registry.example.org:5000")
		}
	}
	for _, realm := range c.Proxy.TrustedRealms {
		if !isOrigin(realm) {
			d.bad("proxy.trustedrealms", realm, "the origin of a token server, without a path or a wildcard, such as https://auth.example.com")
		}
	}
	if e := c.Proxy.Exec; e != nil && e.Command == "" {
		d.missing("proxy.exec.command", "; give a credential helper, such as docker-credential-ecr-login")
	}
	d.checkLogin("proxy.", &c.Proxy.Login)
	d.checkIgnoredProxyKeys()
	if c.Proxy.RemoteURL != "" {
		d.warnOfPartialLogin("proxy.", &c.Proxy.Login)
		d.warnOfBoolean("proxy.private")
		d.warnOfUpstreamHost(&c.Proxy)
	}
	d.checkConnections("proxy.", c.Proxy.Connections)
	d.checkMirror(c)
	d.checkFollow(c)
	for i, h := range c.Health.HTTP {
		if h.URI == "" {
			d.missing(fmt.Sprintf("health.http[%d].uri", i), "")
		}
	}
	for i, f := range c.Health.File {
		if f.File == "" {
			d.missing(fmt.Sprintf("health.file[%d].file", i), "")
		}
	}
	for i, t := range c.Health.TCP {
		if _, _, err := net.SplitHostPort(t.Addr); err != nil {
			d.bad(fmt.Sprintf("health.tcp[%d].addr", i), t.Addr, "host:port, such as 127.0.0.1:5001")
		}
	}
}

// checkMirror checks the mirror section.
func (d *decoder) checkMirror(c *Config) {
	if len(c.Mirror.Registries) > 0 && c.Proxy.RemoteURL != "" {
		d.refuse("mirror", "proxy makes this registry a cache of one other alone; list that among mirror.registries instead")
	}
	if d.given("mirror.space") && c.Mirror.Space == 0 {
		d.bad("mirror.space", c.Mirror.Space, "bytes, as in 500GiB")
	}
	if c.Mirror.Only && len(c.Mirror.Registries) == 0 {
		d.refuse("mirror.only", "nothing is mirrored: list registries in mirror.registries")
	}
	for _, p := range c.Mirror.Platforms {
		system, processor, _ := strings.Cut(strings.ToLower(p), "/")
		processor, _, _ = strings.Cut(processor, "/")
		d.checkPlatform("mirror.platforms", system, processor)
	}
	seen := make(map[string]bool)
	for i := range c.Mirror.Registries {
		r := &c.Mirror.Registries[i]
		key := fmt.Sprintf("mirror.registries[%d].", i)
		switch {
		case r.Name == "":
			d.missing(key+"name", "; it is the first part of names, such as docker.io")
		case !isUpstreamName(r.Name):
			d.bad(key+"name", r.Name, "the first part of names, such as docker.io or registry.example.com; a port belongs in url")
		case seen[r.Name]:
			d.bad(key+"name", r.Name, "a name that no other registry has")
		case isOwnAddress(r.Address(), &c.HTTP):
			d.bad(key+"url", r.Address(), "the address of another registry; this is the address of this one")
		}
		seen[r.Name] = true
		d.warnOfHubAlias(key, r.Name, &c.Mirror)
		if d.given(key+"keep") && r.Keep < time.Hour {
			d.bad(key+"keep", d.places[key+"keep"].value, "a time of at least 1h, as in 90d or 720h")
		}
		if r.Delay > 0 && r.MinLifetime > r.Delay {
			d.bad(key+"minlifetime", d.places[key+"minlifetime"].value, "a time that is not longer than delay, as in 12h")
		}
		if r.Exec != nil && r.Exec.Command == "" {
			d.missing(key+"exec.command", "; give a credential helper, such as docker-credential-ecr-login")
		}
		d.checkLogin(key, &r.Login)
		d.warnOfPartialLogin(key, &r.Login)
		d.checkConnections(key, r.Connections)
		d.checkUpstreamNames(key+"repositories", r.Name, r.Repositories)
		d.checkUpstreamNames(key+"private", r.Name, r.Private)
		d.warnOfBoolean(key + "private")
	}
}

// MaxConnections is the default and the highest number of connections for one layer.
const MaxConnections = 16

func (d *decoder) checkConnections(section string, n int) {
	if d.given(section+"connections") && (n < 1 || n > MaxConnections) {
		d.bad(section+"connections", n, fmt.Sprintf("a number from 1 to %d; 1 turns parallel ranges off", MaxConnections))
	}
}

// checkUpstreamNames rejects repository patterns that begin with the name of their upstream
// registry, such as docker.io/library/* instead of library/*. Such a pattern matches nothing,
// because it is compared with upstream names such as library/alpine. The mistake is easy to make,
// because commands accept the longer form.
func (d *decoder) checkUpstreamNames(key, registry string, repositories []string) {
	for _, name := range repositories {
		if rest, ok := strings.CutPrefix(name, registry+"/"); ok {
			d.bad(key, name, fmt.Sprintf("a name without %s/, such as %s", registry, rest))
			return
		}
	}
}

// checkLogin checks that an upstream registry's password file exists and is the only source of the
// password.
func (d *decoder) checkLogin(section string, l *Login) {
	if l.PasswordFile == "" {
		return
	}
	if l.Password != "" || l.Exec != nil {
		d.refuse(section+"passwordfile", "password and exec give a password, too; remove all but one")
	} else if _, err := os.Stat(l.PasswordFile); err != nil {
		d.refuse(section+"passwordfile", err.Error())
	}
}

// isOwnAddress reports whether a URL points to this registry itself. That is the case if the URL
// has the same host as http.host, or if it names a loopback address and port on which this registry
// listens.
func isOwnAddress(address string, h *HTTP) bool {
	u, err := url.Parse(address)
	if err != nil {
		return false
	}
	if own, err := url.Parse(h.Host); err == nil && own.Host != "" && own.Host == u.Host {
		return true
	}
	host, port, err := net.SplitHostPort(cmp.Or(h.Addr, DefaultListen))
	to, loopback := net.ParseIP(u.Hostname()), u.Hostname() == "localhost"
	at := net.ParseIP(host)
	return err == nil && port == u.Port() && (loopback || to.IsLoopback()) && (host == "" || host == "localhost" || at.IsUnspecified() || at.IsLoopback())
}

// checkHealthNames refuses two health checks of the same file, URI, or address. A health check is
// registered with its file, URI, or address as its name, and the names must be unique.
func (d *decoder) checkHealthNames(h *Health) {
	var names []string
	add := func(format string, i int, name string) {
		if name != "" && slices.Contains(names, name) {
			d.refuse(fmt.Sprintf(format, i), "another health check has the same target; remove one")
		}
		names = append(names, name)
	}
	for i, f := range h.File {
		add("health.file[%d].file", i, f.File)
	}
	for i, c := range h.HTTP {
		add("health.http[%d].uri", i, c.URI)
	}
	for i, t := range h.TCP {
		add("health.tcp[%d].addr", i, t.Addr)
	}
}
