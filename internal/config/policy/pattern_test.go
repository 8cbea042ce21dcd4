package policy

import (
	"errors"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAdviceForAURLKeepsTheUpstream(t *testing.T) {
	require.ErrorContains(t, CheckRepositories("https://docker.io/**"), "write docker.io/** for the cache of docker.io, or ** if")
	require.ErrorContains(t, CheckRepositories("https://localhost:5000/team/*"), "address; write team/*")
}

// A pattern with ** is reported unless it matches across slashes, and the suggested pattern does.
func TestDoubleStarMatchesSlashesOrIsReported(t *testing.T) {
	suggestion := regexp.MustCompile(`write (\S+) to match`)
	for pattern, name := range map[string]string{
		"**": "a/b/c", "a/**": "a/b/c", "a/**/d": "a/b/c/d", "{a,b}/**": "b/c/d", "{a/**,b}": "a/b/c", "a/{**,b}": "a/b/c",
		"prod**": "prod/app", "**-dev": "a/b-dev", "a/b**c": "a/b/x/c", "{a,b}**": "a/c", "a/***": "a/b/c", "{x,a**}": "a/b", "a**/b": "a/x/b",
	} {
		err := CheckDoubleStar(pattern)
		if (Patterns{pattern}).Match(name) {
			require.NoError(t, err, pattern)
			continue
		}
		require.ErrorAs(t, err, new(Caveat), pattern)
		better := suggestion.FindStringSubmatch(err.Error())[1]
		require.NoError(t, errors.Join(CheckRepositories(better), CheckDoubleStar(better)), pattern)
		require.True(t, Patterns{better}.Match(name), "%s for %s", better, pattern)
	}
	job := User{Name: "github:repo:acme/shop:ref:refs/heads/main"}
	err := CheckClients("github:repo:acme/shop:**")
	require.ErrorAs(t, err, new(Caveat))
	require.True(t, Named(suggestion.FindStringSubmatch(err.Error())[1], job))
	for _, entry := range []string{"github:**", "github:acme/**", "group:company:**", "**"} {
		require.NoError(t, CheckClients(entry), entry)
	}
}
