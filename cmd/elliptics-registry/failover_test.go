package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
)

// robotClient pushes and pulls with a token. It caches bearer tokens, as container clients do, and
// always uses the same host name, which leads to the site that is active.
type robotClient struct {
	auth *auth.Client
}

const sharedHost = "127.0.0.1:1"

func newRobotClient(t *testing.T, token string, active *atomic.Pointer[testMember]) *robotClient {
	transport := &http.Transport{DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, strings.TrimPrefix(active.Load().base, "http://"))
	}}
	t.Cleanup(transport.CloseIdleConnections)
	return &robotClient{&auth.Client{
		Client: &http.Client{Transport: transport, Timeout: storeTimeout}, Cache: auth.NewCache(), BlockedRealmPrefixes: []netip.Prefix{},
		Credential: auth.StaticCredential(sharedHost, auth.Credential{Username: "robot", Password: token}),
	}}
}

func (c *robotClient) do(method, path, body string) error {
	r, err := registrytest.New(nil, "http://"+sharedHost).Via(c.auth).Try(method, path, strings.NewReader(body), "Content-Type", ociIndex)
	if err == nil && r.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("%s %s: status %d: %s", method, path, r.StatusCode, r.Content)
	}
	return err
}

// transferBlob uploads a blob, and downloads it again.
func (c *robotClient) transferBlob(content string) error {
	d := digest.FromString(content).String()
	return errors.Join(c.do("POST", "/v2/shop/app/blobs/uploads/?digest="+d, content), c.do("GET", "/v2/shop/app/blobs/"+d, ""))
}

func (c *robotClient) push(tag string) error {
	return c.do("PUT", "/v2/shop/app/manifests/"+tag, string(registrytest.EmptyIndex(tag).Content))
}

func (c *robotClient) pull(tag string) error { return c.do("GET", "/v2/shop/app/manifests/"+tag, "") }

// TestFailoverKeepsLogins kills the main site while robots push and pull.
func TestFailoverKeepsLogins(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	const rules = `policy: {access: [{name: shop, repositories: ["shop/**"], push: ["robot:ci"], pull: ["robot:dr"]}, {name: dr, admin: ["robot:dr"]}]}
`
	hq := startSite(t, "embedded", rules)[0]
	command := func(site *testMember, args string) string {
		r := mustRun(t, append(strings.Fields(args), "--config", site.config)...)
		return strings.TrimSpace(r.out)
	}
	var active, second atomic.Pointer[testMember]
	active.Store(hq)
	token, leaked := command(hq, "token create --for robot:ci"), command(hq, "token create --for robot:ci")
	robot := newRobotClient(t, token, &active)
	require.NoError(t, robot.push("release"))
	require.Equal(t, http.StatusUnauthorized, hq.get(follow.TokensPath, "").StatusCode)

	password := filepath.Join(t.TempDir(), "hq.token")
	login := func(actions string) {
		filetest.Write(t, password, command(hq, "token create --for robot:dr --actions "+actions))
	}
	login("pull")
	dr := startSite(t, "embedded", rules+fmt.Sprintf(`follow: [{name: hq, url: %q, check: 100ms, username: robot, passwordfile: %q, tokens: true}]`, hq.base, password))[0]
	second.Store(dr)
	dr.awaitFollowStatus("robot tokens: 127.0.0.1")
	login("pull,admin")
	dr.awaitFollowStatus("in sync")
	require.Equal(t, "tags: 1 equal, 0 missing, 0 different, 0 only here", command(dr, "follow compare hq"))

	thief := newRobotClient(t, leaked, &second)
	require.NoError(t, thief.pull("release"))
	command(hq, "token revoke "+leaked)
	require.Eventually(t, func() bool { return thief.pull("release") != nil }, storeTimeout, 20*time.Millisecond)

	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	defer load.Wait()
	defer stop()
	var rounds [4]atomic.Int64
	for i := range rounds {
		c := newRobotClient(t, token, &active)
		load.Go(func() {
			for n := 0; sleep.For(ctx, 20*time.Millisecond) == nil; n++ {
				if tag := fmt.Sprintf("build-%d-%d", i, n); errors.Join(c.transferBlob(tag), c.push(tag), c.pull(tag), c.pull("release")) == nil {
					rounds[i].Add(1)
				}
			}
		})
	}
	awaitRounds := func() {
		for i := range rounds {
			want := rounds[i].Load() + 3
			require.Eventually(t, func() bool { return rounds[i].Load() >= want }, storeTimeout, 10*time.Millisecond)
		}
	}
	awaitRounds()
	hq.kill()
	active.Store(dr)
	command(dr, "follow promote hq")
	awaitRounds()
	require.ErrorContains(t, thief.pull("release"), "401")
}
