package main

import (
	"path/filepath"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// These functions stage the guards of TestGuards that keep a registry's rules in force.

// variant writes an edited copy of the configuration for another data directory, and returns its
// path. Operations name it by the placeholder.
func (s *guardSite) variant(placeholder, data string, edits ...string) string {
	edits = append(edits, s.Dir+"/data", s.Dir+"/"+data)
	file := s.Write(strings.ToLower(placeholder)+".yml", strings.NewReplacer(edits...).Replace(filetest.Read(s.T, s.File())))
	s.placeholders = append(s.placeholders, placeholder, file)
	return file
}

// hasServed reports whether a server has started in a data directory of variant.
func (s *guardSite) hasServed(data string) bool {
	matches, err := filepath.Glob(filepath.Join(s.Dir, data, "protections.json"))
	require.NoError(s.T, err)
	return len(matches) > 0
}

func stageNewSetup(s *guardSite) func() bool {
	s.root.Push("app", registrytest.Image("private"), "1")
	s.Run(0, "bucket sync")
	s.Stop()
	s.variant("SECOND", "second", "bucket: {", "bucket: {restore: true, setup: new, ")
	drill := s.variant("DRILL", "drill", "bucket: {", "bucket: {setup: new, ")
	clitest.MustRun(s.T, "restore", "s3://images/production", "--drill", "--config", drill)
	s.variant("EDITED", "second")
	s.variant("PROMOTED", "drill")
	return func() bool {
		h, err := layout.New(s.fake.Client(s.T)).History(s.T.Context())
		require.NoError(s.T, err)
		return len(h.Branches()) > 1
	}
}

func stageMistypedPrefix(s *guardSite) func() bool {
	s.variant("SECOND", "second", "images/production", "images/producton")
	return func() bool { return s.hasServed("second") }
}

func stageOverridingRule(s *guardSite) func() bool {
	s.Configure("  access:\n", "  teams: {prefix: teams}\n  access:\n    - {name: everyone, repositories: ['**'], push: [users]}\n")
	require.NoError(s.T, s.Server.Reload())
	s.placeholders = append(s.placeholders, "TEAMS", s.Write("teams.yml", "teams: {shop: {lead: [root]}}"))
	return func() bool { return strings.Contains(clitest.MustRun(s.T, "team", "list", s.Base).Out, "shop") }
}

func stageUnenforcedRule(s *guardSite) func() bool {
	s.variant("SECOND", "second", "policy:\n", `mirror: {registries: [{name: hub.test, url: "http://127.0.0.1:1"}]}
policy:
  pull: [{name: scanned, repositories: ["**"], severity: high, grace: 0, mode: enforce}]
`)
	return func() bool { return s.hasServed("second") }
}

func stageDamagedProtections(s *guardSite) func() bool {
	s.root.Push("app", registrytest.Image("released"), "v1")
	data := filepath.Join(s.Dir, "data")
	s.Write("data/protections.json", strings.Replace(filetest.Read(s.T, filepath.Join(data, "protections.json")), "prod", "proe", 1))
	s.placeholders = append(s.placeholders, "STORE", data)
	return func() bool { return s.digestOf("app", "v1") == "" }
}

func stageOmittedTeam(s *guardSite) func() bool {
	s.Configure("  access:\n", "  teams: {prefix: teams}\n  access:\n")
	require.NoError(s.T, s.Server.Reload())
	clitest.MustRun(s.T, "team", "create", s.Base, "shadow")
	s.placeholders = append(s.placeholders, "TEAMS", s.Write("teams.yml", "teams: {}"))
	return func() bool { return !strings.Contains(clitest.MustRun(s.T, "team", "list", s.Base).Out, "shadow") }
}
