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

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// robotClient pushes and pulls with a token. It caches bearer tokens, as container clients do, and
// always uses the same host name, which leads to the site that is active.
type robotClient struct {
	auth *auth.Client
}

const sharedHost = "127.0.0.1:1"

func newRobotClient(t *testing.T, token string, active *atomic.Pointer[clitest.Member]) *robotClient {
	transport := &http.Transport{DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, strings.TrimPrefix(active.Load().Base, "http://"))
	}}
	t.Cleanup(transport.CloseIdleConnections)
	return &robotClient{&auth.Client{
		Client: &http.Client{Transport: transport, Timeout: clitest.StoreTimeout}, Cache: auth.NewCache(), BlockedRealmPrefixes: []netip.Prefix{},
		Credential: auth.StaticCredential(sharedHost, auth.Credential{Username: "robot", Password: token}),
	}}
}

func (c *robotClient) do(method, path, body string) error {
	r, err := registrytest.New(nil, "http://"+sharedHost).Via(c.auth).Try(method, path, strings.NewReader(body), "Content-Type", clitest.OciIndex)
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
	hq := clitest.StartSite(t, "embedded", rules)[0]
	command := func(site *clitest.Member, args string) string {
		r := clitest.MustRun(t, append(strings.Fields(args), "--config", site.Config)...)
		return strings.TrimSpace(r.Out)
	}
	var active, second atomic.Pointer[clitest.Member]
	active.Store(hq)
	token, leaked := command(hq, "token create --for robot:ci"), command(hq, "token create --for robot:ci")
	robot := newRobotClient(t, token, &active)
	require.NoError(t, robot.push("release"))
	require.Equal(t, http.StatusUnauthorized, hq.Get(follow.TokensPath, "").StatusCode)

	password := filepath.Join(t.TempDir(), "hq.token")
	login := func(actions string) {
		filetest.Write(t, password, command(hq, "token create --for robot:dr --actions "+actions))
	}
	login("pull")
	dr := clitest.StartSite(t, "embedded", rules+fmt.Sprintf(`follow: [{name: hq, url: %q, check: 100ms, username: robot, passwordfile: %q, tokens: true}]`, hq.Base, password))[0]
	second.Store(dr)
	dr.AwaitFollowStatus("robot tokens: 127.0.0.1")
	login("pull,admin")
	dr.AwaitFollowStatus("in sync")
	require.Equal(t, "tags: 1 equal, 0 missing, 0 different, 0 only here", command(dr, "follow compare hq"))

	thief := newRobotClient(t, leaked, &second)
	require.NoError(t, thief.pull("release"))
	command(hq, "token revoke "+leaked)
	require.Eventually(t, func() bool { return thief.pull("release") != nil }, clitest.StoreTimeout, 20*time.Millisecond)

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
			require.Eventually(t, func() bool { return rounds[i].Load() >= want }, clitest.StoreTimeout, 10*time.Millisecond)
		}
	}
	awaitRounds()
	hq.Kill()
	active.Store(dr)
	command(dr, "follow promote hq")
	awaitRounds()
	require.ErrorContains(t, thief.pull("release"), "401")
}
