package status

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// comparedSettings returns the settings in effect that should be the same on all members of a
// cluster. Add new keys here: digestsOfFiles cannot gain any, because earlier versions would take
// them for differences.
func (m *Monitor) comparedSettings(ctx context.Context) map[string]cluster.Setting {
	c, endpoints := m.config, m.loaded.Load().Config.Notifications.Endpoints
	settings := map[string]cluster.Setting{
		"storage.elliptics.namespace":                {Value: m.settings.Storage.WithDefaults().Namespace, IsRequired: true},
		"http.prefix":                                {Value: c.HTTP.Prefix},
		"storage.delete":                             {Value: fmt.Sprint(c.Storage.Delete.Enabled)},
		"storage.maintenance.readonly":               {Value: fmt.Sprint(options.ReadOnly(c))},
		"storage.maintenance.uploadpurging":          {Value: fmt.Sprint(c.Storage.Maintenance.UploadPurging.Enabled, c.Storage.Maintenance.UploadPurging.Age)},
		"notifications.endpoints":                    {Value: describeWebhooks(endpoints)},
		"notifications.endpoints (tags or problems)": {Value: describeWebhookSelections(endpoints)},
		"log.audit":                                  {Value: fmt.Sprint(c.Log.Audit != "")},
	}
	if options.ReadOnly(c) {
		return settings // This machine takes no uploads, so its http.secret does not matter.
	}
	// Without a quorum, the hash is unavailable, and the status has a more urgent problem.
	if hash, err := m.hashSecret(ctx, c.HTTP.Secret); err == nil {
		settings["http.secret"] = cluster.Setting{Value: hash, IsRequired: true}
	}
	return settings
}

// describeWebhooks returns a hash of the events that the endpoints get. It omits their URLs and
// headers, which can hold secrets. Earlier versions compute it too, so it cannot gain a field.
func describeWebhooks(endpoints []config.Endpoint) string {
	hash := sha256.New()
	for _, e := range endpoints {
		fmt.Fprintln(hash, e.Disabled, e.Format, e.Repositories, e.Ignore, e.IgnoredMediaTypes)
	}
	return hex.EncodeToString(hash.Sum(nil))
}

// describeWebhookSelections returns a hash of the keys that describeWebhooks omits. It skips the
// endpoints without them, so that a missing endpoint is usually reported only once.
func describeWebhookSelections(endpoints []config.Endpoint) string {
	hash := sha256.New()
	for i, e := range endpoints {
		if len(e.Tags) > 0 || e.Problems {
			fmt.Fprintln(hash, i, e.Tags, e.Problems)
		}
	}
	return hex.EncodeToString(hash.Sum(nil))
}

// hashSecret returns a hash that is keyed with the registry's random secret, so that it is useless
// for guessing. It returns "" for an empty secret.
func (m *Monitor) hashSecret(ctx context.Context, secret string) (string, error) {
	if secret == "" {
		return "", nil
	}
	type result struct {
		key []byte
		err error
	}
	read := make(chan result, 1)
	go func() { // SharedSecret has its own deadline, which is too long for a report.
		key, err := m.registry.Images.SharedSecret(ctx)
		read <- result{key, err}
	}()
	select {
	case r := <-read:
		mac := hmac.New(sha256.New, r.key)
		mac.Write([]byte("compared setting\x00" + secret))
		return hex.EncodeToString(mac.Sum(nil)), r.err
	case <-time.After(time.Second):
		return "", context.DeadlineExceeded
	}
}
