package status

import (
	"os"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// ShareSettings lets the other members of a cluster compare their settings with this member's.
func ShareSettings(c *cluster.Cluster, s *config.Settings, trust *signature.TrustStore) {
	c.CompareSettings(func() map[string]string {
		c.SetUsersChanged(passwordsChanged(s.Config))
		return digestsOfFiles(s)
	})
	c.SetLoaded(digestsInEffect(s, s, trust))
}

// digestsOfFiles returns digests of the settings that should be identical on all members of a
// cluster, so that the members can detect differences. It reads the current content of the
// configuration file and the htpasswd file.
func digestsOfFiles(running *config.Settings) map[string]string {
	c := running.Config
	if running.File != "" {
		if now, err := running.Reread(); err == nil {
			c = now.Config
		}
	}
	auth := c.Auth
	var users []byte
	if auth.HTPasswd != nil {
		users, _ = os.ReadFile(auth.HTPasswd.Path) // An unreadable file counts as an empty file.
		auth.HTPasswd = &config.HTPasswd{Realm: auth.HTPasswd.Realm}
	}
	parts := map[string]any{
		"users": users, "auth": auth, "policy": c.Policy, "mirror": []any{c.Mirror, c.Proxy}, "validation": c.Validation,
		"signatures": c.Signatures,
	}
	// Omit an empty follow section. Older versions of the registry do not have this section, and
	// their digests must still match those of this version.
	if len(c.Follow) > 0 {
		parts["follow"] = c.Follow
	}
	// Take the bucket settings from the running configuration instead of the file. A reload cannot
	// change them, and the URL may come from the --bucket flag.
	if b := running.Config.Bucket; b.URL != "" {
		parts["bucket.url"] = b.URL
		parts["bucket.history"] = options.BucketHistory(running.Config)
		parts["bucket.local"] = int64(b.Local)
	}
	return config.Digests(parts)
}

// digestsInEffect returns digests of the settings that are in effect in this process. They may
// differ from the current configuration file, because a reload applies only some sections. The
// policy and the trusted keys come from the last successful reload. All other sections come from
// the settings with which the process started.
func digestsInEffect(started, reloaded *config.Settings, trust *signature.TrustStore) map[string]string {
	c := started.Config
	auth := c.Auth
	auth.Accounts = reloaded.Config.Auth.Accounts
	if auth.HTPasswd != nil {
		auth.HTPasswd = &config.HTPasswd{Realm: auth.HTPasswd.Realm}
	}
	return config.Digests(map[string]any{
		"auth": auth, "mirror": []any{c.Mirror, c.Proxy}, "validation": c.Validation,
		"policy": reloaded.Config.Policy, "signatures": trust.Digest(),
	})
}

// passwordsChanged returns when the password file was last written, or zero if that is unknown.
func passwordsChanged(c *config.Config) time.Time {
	if c.Auth.HTPasswd == nil {
		return time.Time{}
	}
	info, err := os.Stat(c.Auth.HTPasswd.Path)
	if err != nil {
		return time.Time{}
	}
	return info.ModTime().UTC()
}
