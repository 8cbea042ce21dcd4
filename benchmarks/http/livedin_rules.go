package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

// company holds the users, keys, and rules of a lived-in registry.
type company struct {
	dir          string
	teams, users []string
	cert         *certificate
	signer       *ecdsa.PrivateKey
	bucket       *url.URL // nil without a backup
}

const usersPerTeam = 10

// newCompany writes the files that the rules refer to into dir.
func newCompany(dir string, teams int, bucket string) (c *company, err error) {
	c = &company{dir: dir}
	for t := range max(teams, 1) {
		c.teams = append(c.teams, fmt.Sprint("team", t))
		for u := range usersPerTeam {
			c.users = append(c.users, fmt.Sprintf("user%d-%d", t, u))
		}
	}
	c.users = append(c.users, load.User)
	if bucket != "" {
		if c.bucket, err = parseBucket(bucket); err != nil {
			return nil, err
		}
	}
	if c.cert, err = newCertificate(dir); err != nil {
		return nil, err
	}
	if c.signer, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader); err != nil {
		return nil, err
	}
	public, err := x509.MarshalPKIXPublicKey(c.signer.Public())
	if err != nil {
		return nil, err
	}
	return c, errors.Join(writeUsers(filepath.Join(dir, "htpasswd"), c.users...),
		os.WriteFile(filepath.Join(dir, "cosign.pub"), pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: public}), 0o600))
}

// busyTeam returns the team that pushes all images. Its rules come last, which is the worst case.
func (c *company) busyTeam() string { return c.teams[len(c.teams)-1] }

// setup returns the setup of the named registry, with the given quota for each team.
func (c *company) setup(name, quota string) setup {
	var access, quotas strings.Builder
	for _, team := range c.teams {
		fmt.Fprintf(&access, `
    - {name: %[1]s, repositories: ["%[1]s/**"], pull: ["group:company"], push: ["robot:%[1]s"], delete: ["robot:%[1]s"]}`, team)
		fmt.Fprintf(&quotas, `
    - {name: %[1]s-space, prefix: %[1]s, bytes: %s}`, team, quota)
	}
	rules := fmt.Sprintf(`auth: {htpasswd: {realm: benchmark, path: %q}}
signatures: [{name: release, file: %q}]
policy:
  groups: {company: [%s]}
  access:
    - {name: readiness, repositories: ["bench/**"], pull: [users]}%s
  quotas:%s
  immutable: [{name: releases, repositories: ["**"], tags: ["v*"]}]
  retention: [{name: builds, repositories: ["**"], tags: ["build-*"], pulled: 30d, untagged: 7d}]
  pull: [{name: signed, repositories: ["**"], signers: [release], mode: enforce, exempt: ["robot:*"]}]
`, filepath.Join(c.dir, "htpasswd"), filepath.Join(c.dir, "cosign.pub"), strings.Join(c.users, ", "), &access, &quotas)
	if c.bucket != nil {
		rules += fmt.Sprintf("bucket: {url: 's3://%s/%s-%s', endpoint: 'http://%s'}\n",
			strings.Trim(c.bucket.Path, "/"), filepath.Base(c.dir), name, c.bucket.Host)
	}
	return setup{dir: filepath.Join(c.dir, "store-"+name), cert: c.cert, rules: rules}
}
