package server_test

import (
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestALeadWithSingleSignOnProtectsAndWires(t *testing.T) {
	t.Parallel()
	receiver, received := newReceiver(t)
	c := newCompany(t)
	rule := url.Values{"team": {"shop"}, "name": {"releases"}, "tags": {"v*"}}
	hook := url.Values{"team": {"shop"}, "name": {"deploy"}, "url": {receiver.url + "/s3cr3t?s3cr3t"}, "actions": {"push"}, "header": {"X-Key"}, "header_value": {"s3cr3t"}}
	require.Regexp(t, `policy.teams.retention.*policy.teams.immutable.*policy.teams.webhooks`, c.sam.open("/ui/team/shop").Text())
	require.Contains(t, c.sam.submit(http.StatusConflict, "/ui/teams/immutable/add", rule), "policy.teams.immutable is off")
	require.Contains(t, c.sam.submit(http.StatusConflict, "/ui/teams/webhooks/add", hook), "lists no address")

	c.reloadWith("teams: {prefix: teams}", fmt.Sprintf("teams: {prefix: teams, immutable: true, webhooks: [%q]}", receiver.url))
	spaced := url.Values{"team": {"shop"}, "name": {"deploy"}, "url": {receiver.url + "?job=a b"}, "actions": {"push"}}
	require.Contains(t, c.sam.submit(http.StatusBadRequest, "/ui/teams/webhooks/add", spaced), "write %20")
	secret := regexp.MustCompile(`whsec_\w*`).FindString(c.sam.submit(http.StatusOK, "/ui/teams/webhooks/add", hook))
	require.NotEmpty(t, secret)
	push := func(status int, content string) {
		index := fmt.Appendf(nil, `{"schemaVersion":2,"manifests":[],"annotations":{"a":%q}}`, content)
		headers := append(loginWith(c.samsToken), "Content-Type", "application/vnd.oci.image.index.v1+json")
		anonymous(t).Expect(status, "PUT", c.url+"/v2/teams/shop/app/manifests/v1", index, headers...)
	}
	push(http.StatusCreated, "first")
	require.Contains(t, c.sam.submit(http.StatusOK, "/ui/teams/immutable/preview", rule), "1 existing tag")
	c.sam.submit(http.StatusOK, "/ui/teams/immutable/add", rule)
	push(http.StatusForbidden, "second")
	require.Contains(t, c.sam.submit(http.StatusOK, "/ui/teams/webhooks/test", url.Values{"team": {"shop"}, "name": {"deploy"}}), "200 OK")
	requireSoon(t, func() bool { return len(received()) == 2 }, "the push and the test arrive")
	require.Equal(t, "s3cr3t", received()[0].header.Get("X-Key"))

	removal := c.alice.submit(http.StatusOK, "/ui/accounts/remove", url.Values{"name": {"company:sam"}})
	require.Contains(t, removal, "keeps the webhook")
	requireSoon(t, func() bool { return regexp.MustCompile(`"user rm"`).MatchString(filetest.Read(t, c.audit)) }, "the audit log is complete")
	for _, text := range []string{removal, filetest.Read(t, c.audit), c.alice.open("/ui/team/shop/webhooks").Text(), c.alice.open("/ui/team/shop/activity").Text()} {
		require.Contains(t, text, "webhook")
		require.NotContains(t, text, "s3cr3t")
		require.NotContains(t, text, secret)
	}
}

func TestReloadAddsAWebhook(t *testing.T) {
	t.Parallel()
	receiver, received := newReceiver(t)
	r := startWithTeams(t)
	r.reloadWith("policy:", fmt.Sprintf("notifications: {endpoints: [{name: e, url: %q, secret: whsec_s3cr3ts3cr3ts3cr3ts3cr3ts3cr3t00}]}\npolicy:", receiver.url))
	r.pushAs("lea", "shop/app", "1", http.StatusCreated)
	requireSoon(t, func() bool { return len(received()) == 1 }, "the push arrives")
	require.NotEmpty(t, received()[0].header.Get("Webhook-Signature"))
	require.NotContains(t, as(t, "root").Expect(http.StatusOK, "GET", r.url+"/ui/status", nil).Text(), "config-restart-needed")
}
