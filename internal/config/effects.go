package config

import (
	"fmt"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
)

// This file warns about keys that are valid, but have no effect because of other keys. Such keys do
// not prevent the registry from starting. When you add a key to the configuration,
// TestEveryKeyHasAnEffectOrIsReported fails until you either add a warning for the key here, or
// list the key as independent of all other keys.

// isSet reports whether a key has a value that is neither empty nor false.
func (d *decoder) isSet(key string) bool {
	if !d.given(key) {
		return false
	}
	n := d.places[key].value
	if n.Kind != yaml.ScalarNode {
		return len(n.Content) > 0
	}
	on, isBool := yamldoc.ParseBool(n.Value)
	return n.Value != "" && (on || !isBool)
}

// noEffect warns that the given keys of a section have no effect. It does nothing if condition is
// false, and skips keys that are missing, empty, or false. Each warning consists of the words "no
// effect", followed by the text in why.
func (d *decoder) noEffect(condition bool, why, section string, keys ...string) {
	for _, key := range keys {
		if condition && d.isSet(section+key) {
			d.warn(section+key, "no effect "+why)
		}
	}
}

// needsEnabled warns that the given keys have no effect if their section lacks the key "enabled".
// An explicit "enabled: false" causes no warning, because operators often switch a feature off and
// keep its settings.
func (d *decoder) needsEnabled(section string, keys ...string) {
	d.noEffect(!d.given(section+"enabled"), "without "+section+"enabled: true", section, keys...)
}

// emptyMeansAll reports a key that is set to an empty list. It is for filters in which an empty
// list selects everything, although it appears to select nothing.
func (d *decoder) emptyMeansAll(key string, list []string) {
	if d.given(key) && len(list) == 0 {
		d.tolerate(key, "an empty list selects everything, like a missing key; list patterns, or remove the key")
	}
}

func (d *decoder) checkEffects(c *Config) {
	d.checkHTTPEffects(c)
	d.checkAuthEffects(c)
	d.checkUpstreamEffects(c)
	d.needsEnabled("health.storagedriver.", "interval", "threshold")
	d.noEffect(c.LogLevel != c.Log.Level, "because log.level takes precedence", "", "loglevel")
	purges := c.Storage.Maintenance.UploadPurging.Enabled
	d.noEffect(purges, "here, so old uploads are removed; to keep them, set enabled: false", "storage.maintenance.uploadpurging.", "dryrun")
	if d.storage.StaleReads != "" && len(d.storage.Cluster) == 0 {
		// Only warn, because the --cluster flag can still make this registry a cluster member.
		d.warn(prefix+"stalereads", "no effect without "+prefix+"cluster or --cluster")
	}
	d.noEffect(d.storage.SkipsVerification && len(d.storage.Cluster) > 0, "in a cluster, whose members always verify their disks", prefix, "verify")
	if d.storage.CatchUpRate != nil && len(d.storage.Groups) < 2 {
		d.warn(prefix+"catchuprate", "no effect unless "+prefix+"groups lists several groups")
	}
	d.noEffect(d.storage.Embedded != "", "with an embedded node", prefix, "removedgroups")
	if d.isSet(prefix + "maxthreads") {
		d.unsupported = append(d.unsupported, prefix+"maxthreads")
	}

	v := &c.Validation
	if d.given("validation.enabled") && !v.Enabled && !v.Disabled {
		d.warn("validation.enabled", "false has no effect; to turn validation off, write disabled: true")
	}
	filters := []string{"manifests.urls.allow", "manifests.urls.deny", "manifests.indexes.platformlist"}
	d.noEffect(v.Disabled, "because validation.disabled is set", "validation.", append(filters, "enabled")...)
	d.noEffect(!v.Disabled && c.Proxy.RemoteURL != "", "in a pull-through cache", "validation.", filters...)
	d.noEffect(v.Manifests.Indexes.Platforms != "list", "unless platforms is list", "validation.manifests.indexes.", "platformlist")
}

func (d *decoder) checkHTTPEffects(c *Config) {
	h, t := &c.HTTP, &c.HTTP.TLS
	hasTLS := t.Certificate != "" || t.LetsEncrypt.CacheFile != ""
	d.noEffect(!hasTLS, "without certificate or letsencrypt, so there is no TLS", "http.tls.", "minimumtls", "ciphersuites", "redirect")
	d.noEffect(hasTLS && t.MinimumTLS == "tls1.3", "with TLS 1.3, whose cipher suites are fixed", "http.tls.", "ciphersuites")
	d.noEffect(len(t.ClientCAs) == 0, "without clientcas, so no client is asked for a certificate", "http.tls.", "clientauth")
	verifies := t.ClientAuth != "request-client-cert" && t.ClientAuth != "require-any-client-cert"
	d.noEffect(!verifies, "with clientauth: "+t.ClientAuth+", which accepts certificates of any CA", "http.tls.", "clientcas")
	d.noEffect(t.LetsEncrypt.CacheFile == "", "without cachefile", "http.tls.letsencrypt.", "email", "hosts", "directoryurl")
	d.noEffect(len(t.LetsEncrypt.Hosts) == 0, "without hosts, so no certificate is requested", "http.tls.letsencrypt.", "cachefile")
	d.noEffect(hasTLS, "with TLS, because h2c is unencrypted HTTP/2", "http.", "h2c.enabled")
	d.noEffect(!hasTLS && h.H2C.Enabled, "on http.h2c, which is enabled", "http.", "http2.disabled")

	d.noEffect(h.Debug.Addr == "", "without http.debug.addr, where the metrics are served", "http.debug.prometheus.", "enabled")
	d.needsEnabled("http.debug.prometheus.", "path")
	unused := !d.given("http.debug.prometheus.enabled") && c.Metrics.Repositories != defaultRepositories
	d.noEffect(unused, "without http.debug.prometheus.enabled: true", "metrics.", "repositories")
}

func (d *decoder) checkAuthEffects(c *Config) {
	d.noEffect(!d.given("auth.token.autoredirect"), "without autoredirect: true", "auth.token.", "autoredirectpath")
	d.noEffect(!d.has("policy.access"), "without policy.access", "policy.", "groups")
	for i, o := range c.Auth.OIDC {
		section := fmt.Sprintf("auth.oidc[%d].", i)
		d.noEffect(!o.SignIn, "without signin: true", section, "clientsecret", "scopes")
		d.noEffect(o.JWKS != "" && !strings.Contains(o.JWKS, "://"), "because jwks is a file, so the issuer is never contacted", section, "ca")
	}
}

func (d *decoder) checkUpstreamEffects(c *Config) {
	d.noEffect(c.Auth.Token != nil && c.Auth.Token.JWKS == "", "without auth.token.jwks", "auth.token.", "jwksrefreshinterval")
	d.noEffect(c.Proxy.RemoteURL == "", "without proxy.remoteurl", "proxy.",
		"ca", "username", "password", "passwordfile", "exec", "ttl", "aliases", "checkinterval", "followdeletions", "connections",
		"trustedrealms", "challenge", "tls.rootcas")
	d.noEffect(c.Proxy.RemoteURL == "" || !c.Proxy.HasLogin(), "without proxy.remoteurl and a login for that registry", "proxy.", "private")
	d.noEffect(len(c.Mirror.Registries) == 0, "without mirror.registries", "mirror.", "challenge")
	const helper = "because the credential helper in exec provides the login"
	d.noEffect(c.Proxy.RemoteURL != "" && c.Proxy.Exec != nil, helper, "proxy.", "username", "password")
	d.noEffect(len(c.Mirror.Images) == 0, "without mirror.images; the cache fetches every platform that a client pulls", "mirror.", "platforms")
	d.emptyMeansAll("mirror.platforms", c.Mirror.Platforms)
	for i, r := range c.Mirror.Registries {
		section := fmt.Sprintf("mirror.registries[%d].", i)
		d.noEffect(r.Exec != nil, helper, section, "username", "password")
		d.noEffect(r.Username+r.Password+r.PasswordFile == "" && r.Exec == nil, "without a login for this registry", section, "private")
		d.noEffect(r.Delay == 0, "without a delay for this registry", section, "minlifetime")
		d.emptyMeansAll(section+"repositories", r.Repositories)
	}
	for i, f := range c.Follow {
		section := fmt.Sprintf("follow[%d].", i)
		d.noEffect(f.Exec != nil, helper, section, "username", "password")
		d.noEffect(f.Rate > 0 && f.Connections > 1, "because a rate keeps one connection for each layer", section, "connections")
		d.noEffect(!f.FollowDeletions, "without followdeletions: true", section, "followretention")
		d.emptyMeansAll(section+"repositories", f.Repositories)
		d.emptyMeansAll(section+"tags", f.Tags)
	}
}

// attachedPattern matches glob patterns, such as sha256-* or *.sig, that are meant to select the
// tags under which cosign stores signatures, attestations, and SBOMs.
var attachedPattern = regexp.MustCompile(`^sha256-|\*\.(sig|att|sbom)$`)

// checkRetentionEffects warns about a tag pattern that aims at cosign's signature tags, to which
// retention rules never apply.
func (k *rulesChecker) checkRetentionEffects(tags []string) {
	for _, pattern := range tags {
		if attachedPattern.MatchString(pattern) {
			// Do not refuse the pattern, because the repository may have ordinary tags that it
			// matches, such as one that happens to end in .sig.
			k.warn(k.at+"tags", pattern+" does not select signatures or other attached tags, which are deleted with their image")
		}
	}
}
