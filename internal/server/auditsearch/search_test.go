package auditsearch

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/trail"
)

var (
	image    = digest.FromString("image")
	platform = digest.FromString("platform")
	noon     = time.Date(2026, 12, 10, 12, 0, 0, 0, time.UTC)
)

const ciToken = "0123456789abcdef"

var samples = []access.Record{
	{Action: "push", User: "robot:ci@shop", Token: ciToken, Client: "192.0.2.1", Repository: "shop/web", Tags: []string{"1.0"}, Digest: image, Request: "Req-7", Rule: "Builds"},
	{Action: "delete", User: "ann", Repository: "shop/web", Tags: []string{"old", "Latest", "stable"}},
	{Action: "push", Denied: true, Client: "2001:db8::1", Repository: "base", Reason: "no rule permits it"},
	{Action: "token revoke", User: "ann", For: "robot:ci@shop", Credential: "token:" + ciToken},
	{Action: "team add", User: `ACME\Jörg <a&b>`, Team: "payments", For: "bob", Role: "lead"},
	{Action: "undelete", User: "bob", Repository: "tools", Digest: platform, Reason: "failed"},
	{Action: "push", User: "bob", Repository: "release/web", Tags: []string{"2"}, From: "shop/web"},
	{Action: "pull", User: "carol", Repository: "shop/web", Tags: []string{"1.0"}, Digest: image},
	{Action: "scan", User: "robot:scanner", Repository: "tools", Reason: "cannot read the image"},
}

func newSearcher(t testing.TB, records ...access.Record) *Searcher {
	w := trail.NewWriter(trail.Dir{Path: filepath.Join(t.TempDir(), "audit")}, "reg1", func() bool { return false })
	t.Cleanup(func() { require.NoError(t, w.Close()) })
	for i, r := range records {
		if r.Time.IsZero() {
			r.Time = noon.Add(time.Duration(i) * time.Second)
		}
		w.Record(r)
	}
	return &Searcher{Places: func() []trail.Place { return []trail.Place{{Source: w}} }}
}

// find returns the positions in samples of the records that a search finds.
func find(t *testing.T, s *Searcher, search string) (positions string) {
	found, err := s.Search(t.Context(), Query{Words: strings.Fields(strings.ToLower(search)), Limit: 100})
	require.NoError(t, err)
	require.Empty(t, found.Gaps)
	for _, e := range found.Entries {
		positions = fmt.Sprint(int(e.Time.Sub(noon).Seconds())) + positions
	}
	return positions
}

func TestSearchMatchesTheRecord(t *testing.T) {
	s := newSearcher(t, samples...)
	for search, want := range map[string]string{
		"": "01234568", "carol": "7", "anonymous": "2", "failed": "58", "denied: push": "2",
		"shop/web:stable": "1", "shop/web:latest": "1", "shop/web:1.0": "07", "payments": "4", "req-7": "0", "req": "",
		string(image): "07", image.Encoded()[:12]: "07", image.Encoded()[:4]: "", "shop/web@" + string(image): "07",
		"shop/web:1.0@" + string(image): "07", "tools@" + string(image): "",
		ciToken: "03", "token " + ciToken: "03", "token " + ciToken + " push": "0", "token": "3",
		"192.0.2.1": "0", "2001:db8::1": "2", "copied from shop/web": "6", `acme\jörg <a&b>`: "4", "payments on reg1": "4", "reg2": "",
	} {
		require.Equal(t, want, find(t, s, search), search)
	}
}

func TestSearchMatchesAnEntireTag(t *testing.T) {
	s := newSearcher(t,
		access.Record{Action: "push", User: "robot:ci", Repository: "shop/app", Tags: []string{"1.2", "RC"}, Digest: image},
		access.Record{Action: "push", User: "robot:ci", Repository: "shop/app", Tags: []string{"1.20"}, Digest: image},
		access.Record{Action: "push", Repository: "shop/app", Tags: []string{"1.2-slim"}, Denied: true, Reason: "shop/app:1.2-slim is immutable"},
		access.Record{Action: "delete", Client: "2001:db8::12", Repository: "shop/app", Tags: []string{"0.9", "1.2"}},
	)
	for search, want := range map[string]string{
		"shop/app:1.2": "03", "app:1.2": "03", ":1.2": "03", "app:1.20": "1", "app:1": "", "app:rc": "0", "app:1.2@" + string(image): "0",
		"app:": "0123", "1.2": "0123", "app 1.2": "0123", "shop/app:1.2, rc": "0", "robot:c": "01", "2001:db8::1": "3",
	} {
		require.Equal(t, want, find(t, s, search), search)
	}
}

// Hints only save time: any piece of an event's text finds the same records with and without them.
func TestHintsHideNothing(t *testing.T) {
	s := newSearcher(t, samples...)
	random := rand.New(rand.NewPCG(1, 0))
	cutTag := regexp.MustCompile(`(^|b):[\w.]+$`) // The repositories with tags end in "web".
	for range 1000 {
		text := []rune(textOf(trail.Entry{Record: samples[random.IntN(len(samples))], Machine: "reg1"}))
		start := random.IntN(len(text))
		search := string(text[start:min(start+1+random.IntN(30), len(text))])
		list := parseWords(strings.Fields(search))
		if len(list) == 0 {
			continue
		}
		want := ""
		for i, r := range samples {
			if list.match(trail.Entry{Record: r, Machine: "reg1"}) {
				want += fmt.Sprint(i)
			}
		}
		endsInsideTag := cutTag.MatchString(search) && want == ""
		require.True(t, want != "" || endsInsideTag, search)
		require.Equal(t, want, find(t, s, search), search)
	}
}

func TestCoverage(t *testing.T) {
	s := newSearcher(t, samples...)
	found, err := s.Search(t.Context(), Query{Since: noon.AddDate(0, -1, 0), Before: noon.Add(time.Hour), Limit: 100})
	require.NoError(t, err)
	require.Equal(t, Coverage{Begins: noon, Since: noon, Before: noon.Add(time.Hour)}, found.Coverage)

	s.IsOff = true
	found, err = s.Search(t.Context(), Query{Limit: 2})
	require.NoError(t, err)
	require.Equal(t, noon.Add(6*time.Second), found.Coverage.Next)
	require.Equal(t, found.Coverage.Next, found.Coverage.Since)
	require.Contains(t, found.Notices(true)[0], "log.keep")
	require.NotContains(t, found.Notices(false)[0], "log.keep")
}

func TestPulledBy(t *testing.T) {
	pull := func(daysAgo int, user, client, repository string, d digest.Digest, tags ...string) access.Record {
		return access.Record{Time: noon.AddDate(0, 0, -daysAgo), Action: "pull", User: user, Client: client, Repository: repository, Digest: d, Tags: tags}
	}
	s := newSearcher(t,
		pull(40, "old", "a", "app", image),
		pull(3, "ann", "a", "app", image, "1.0"), pull(2, "ann", "b", "app", image, "latest"), pull(1, "", "c", "app", platform),
		pull(0, "other", "a", "app2", image), pull(0, "other", "a", "app", digest.FromString("other")),
		access.Record{Action: "pull", User: "refused", Repository: "app", Digest: image, Denied: true},
	)
	q := PullQuery{IsIndex: map[digest.Digest]bool{image: true, platform: false}, Visible: func(name string) bool { return name == "app" }, Since: noon.AddDate(0, 0, -30)}
	pullers, _, err := s.PulledBy(t.Context(), q)
	require.NoError(t, err)
	require.Equal(t, []Puller{
		{Repository: "app", Day: "2026-12-09", Digests: []digest.Digest{platform}},
		{User: "ann", Repository: "app", Day: "2026-12-08", Tags: []string{"1.0", "latest"}, Digests: []digest.Digest{image}, IndexOnly: true},
	}, pullers)
	q.IsDetailed = true
	pullers, _, err = s.PulledBy(t.Context(), q)
	require.NoError(t, err)
	require.Len(t, pullers, 3)
	require.Equal(t, Puller{User: "ann", Client: "a", Repository: "app", Day: "2026-12-07", Tags: []string{"1.0"}, Digests: []digest.Digest{image}, IndexOnly: true}, pullers[2])
}

func TestPageNamesOnlyTheLatestStops(t *testing.T) {
	require.Equal(t, "The server was stopped e, d, c, and in 2 earlier periods.", describeStops([]string{"e", "d", "c", "b", "a"}))
}

func TestSearchFindsTokensByNameAndSignInsByGroup(t *testing.T) {
	s := newSearcher(t,
		access.Record{Action: "token revoke", User: "ann", For: "robot:ci", TokenName: "Nightly build"},
		access.Record{Action: "login", User: "company:ann", GroupsAdded: []string{"company:staff"}},
		access.Record{Action: "login", User: "company:ann", GroupsRemoved: []string{"company:staff"}},
	)
	for search, want := range map[string]string{"nightly": "0", "company:ann login": "12", "added company:staff": "1", "removed staff": "2", "group:company:staff": "12"} {
		require.Equal(t, want, find(t, s, search), search)
	}
}
