package main

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// storeTeams describes what the teams in an archived store permit.
type storeTeams struct {
	Members []struct {
		Name, Secret, Repository string
		MayPull                  bool `json:"may_pull"`
		MayPush                  bool `json:"may_push"`
	}
	Robots []struct {
		Secret, For string
		Expires     time.Time
		Valid       bool
	}
	Movable map[string]bool // by tag of teams/payments/released
	Webhook *struct{ URL, Header, Value, Secret string }
	Chat    string // the URL of a webhook with the format "chat"
}

// requireTeams checks the members and robots of the running registry in dir. It also checks the
// robots' tokens as of the time of the archive, because they expire.
func requireTeams(t *testing.T, dir, address string, want storeContents) {
	t.Helper()
	if want.Teams == nil {
		return
	}
	for _, member := range want.Teams.Members {
		client := storeClient(t, address).As(member.Name, member.Secret)
		path := "/v2/" + member.Repository
		require.Equal(t, member.MayPull, client.Status(http.MethodGet, path+"/tags/list") == http.StatusOK, member)
		require.Equal(t, member.MayPush, client.Status(http.MethodPost, path+"/blobs/uploads/") == http.StatusAccepted, member)
	}

	store, closeStore := openArchivedStore(t, dir)
	defer closeStore()
	archived := tokens.New(store.DB().Records(), tokens.Options{
		ReadOnly: true,
		Now:      func() time.Time { return want.Archived },
		Rules:    func() *policy.Access { return &policy.Access{TeamPrefix: "teams"} },
	})
	for _, token := range want.Teams.Robots {
		status := storeClient(t, address).As("robot", token.Secret).Status(http.MethodGet, "/v2/teams/payments/app/tags/list")
		identity, err := archived.Login(t.Context(), "", token.Secret)
		if !token.Valid {
			require.ErrorIs(t, err, access.ErrRefused)
			require.Equal(t, http.StatusUnauthorized, status)
			continue
		}
		require.NoError(t, err)
		require.Equal(t, token.For, identity.Name)
		require.WithinDuration(t, token.Expires, identity.Expires, time.Second)
		if time.Until(token.Expires) > 0 {
			require.Equal(t, http.StatusOK, status)
		}
	}
}

// requireTeamRules tries to move the tags that a team's current or removed immutability rules name.
func requireTeamRules(t *testing.T, address string, want storeContents) {
	t.Helper()
	if want.Teams == nil {
		return
	}
	for tag, isMovable := range want.Teams.Movable {
		status := http.StatusForbidden
		if isMovable {
			status = http.StatusCreated
		}
		storeClient(t, address).Expect(status, http.MethodPut, "/v2/teams/payments/released/manifests/"+tag, registrytest.Index().Content, "Content-Type", clitest.OciIndex)
	}
}

// hookReceiver gets the events of a team's webhook as a proxy, because the webhook's URL is stored.
type hookReceiver struct {
	variable string // for the registry's environment
	events   chan hookEvent
}

type hookEvent struct {
	url    string
	header http.Header
	body   []byte
}

func startHookReceiver(t *testing.T) hookReceiver {
	events := make(chan hookEvent, 16)
	proxy := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		assert.NoError(t, err)
		select {
		case events <- hookEvent{r.URL.String(), r.Header, body}:
		default:
			t.Errorf("unexpected request for %s", r.URL)
		}
	}))
	t.Cleanup(proxy.Close)
	return hookReceiver{"HTTP_PROXY=" + proxy.URL, events}
}

// requireTestEvent checks that a team's webhook still has its URL, its header, and its secret.
func (r hookReceiver) requireTestEvent(t *testing.T, address string, want storeContents) {
	t.Helper()
	if want.Teams == nil || want.Teams.Webhook == nil {
		return
	}
	hook := want.Teams.Webhook
	request := []byte(`{"team": "payments", "name": "deploy"}`)
	resp := storeClient(t, address).Expect(http.StatusOK, http.MethodPost, "/ui/teams/webhooks/test", request, "Content-Type", "application/json")
	require.Len(t, r.events, 1, resp.Text())
	event := <-r.events
	require.Equal(t, hook.URL, event.url)
	require.Equal(t, hook.Value, event.header.Get(hook.Header))

	key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(hook.Secret, "whsec_"))
	require.NoError(t, err)
	mac := hmac.New(sha256.New, key)
	fmt.Fprintf(mac, "%s.%s.%s", event.header.Get("Webhook-Id"), event.header.Get("Webhook-Timestamp"), event.body)
	require.Equal(t, "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)), event.header.Get("Webhook-Signature"))

	if want.Teams.Chat == "" {
		return
	}
	request = []byte(`{"team": "billing", "name": "chat"}`)
	resp = storeClient(t, address).Expect(http.StatusOK, http.MethodPost, "/ui/teams/webhooks/test", request, "Content-Type", "application/json")
	require.Len(t, r.events, 1, resp.Text())
	event = <-r.events
	require.Equal(t, want.Teams.Chat, event.url)
	require.Contains(t, registrytest.Decode[map[string]any](t, string(event.body)), "text")
}
