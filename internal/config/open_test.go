package config

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestAuthNone(t *testing.T) {
	const ownFile = "version: 0.1\nstorage: {elliptics: {embedded: /data}}\n"
	users := filetest.Temp(t, "users", "")
	login := "auth: {htpasswd: {realm: team, path: " + users + "}}\n"
	loginVariables := "REGISTRY_AUTH_HTPASSWD_REALM=team REGISTRY_AUTH_HTPASSWD_PATH=" + users
	for _, c := range []struct {
		file, environ string
		want          AuthNone
		method        string
	}{
		{file: ownFile},
		{file: ownFile + "auth:"},
		{file: ownFile + "auth: none", want: AuthNone{InFile: true}},
		{file: ownFile, environ: "REGISTRY_AUTH=none", want: AuthNone{InVariable: true}},
		{file: ownFile + "auth: none", environ: `REGISTRY_AUTH="none"`, want: AuthNone{InFile: true, InVariable: true}},
		{file: ownFile + login, environ: "REGISTRY_AUTH=none", want: AuthNone{InVariable: true}, method: "htpasswd"},
		{file: ownFile + "auth: none", environ: loginVariables, want: AuthNone{InFile: true}, method: "htpasswd"},
		{file: distributionFile + "auth: none", want: AuthNone{InFile: true}},
		{file: distributionFile + login, environ: "REGISTRY_AUTH=none", want: AuthNone{InVariable: true}},
		{file: distributionFile + login, environ: "REGISTRY_AUTH="},
	} {
		s, err := parseDistribution("config.yml", []byte(c.file), strings.Fields(c.environ))
		require.NoError(t, err, "%+v", c)
		require.Equal(t, c.want, s.AuthNone, "%+v", c)
		require.Equal(t, c.method, s.Config.Auth.Type(), "%+v", c)
	}
	for mistake, want := range map[string]string{"auth: non": "expected none, or the keys", "auth: false": "expected none, or the keys", "auth: {none: false}": "auth.none"} {
		_, err := parse("config.yml", []byte(ownFile+mistake), nil, nil)
		require.ErrorContains(t, err, want, mistake)
	}
}
