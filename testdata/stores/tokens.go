package main

import (
	"encoding/json"
	"net/http"
	"strings"
)

const (
	managedRobot = "robot:team/deploy"

	// accessConfig is part of the section "policy". The user manages a robot, but is not an
	// administrator.
	accessConfig = `  robots:
    - {name: team, robots: ["team/*"], managers: [` + user + `]}
  groups: {developers: []}
  access:
    - {name: accounts, admin: [` + administrator + `]}
    - {name: developers, repositories: ["team/**"], pull: ["group:developers"]}
    - {name: user, repositories: ["**"], push: [` + user + `], delete: [` + user + `], report: [` + user + `]}
    - {name: robots, repositories: ["**"], pull: ["robot:ci", "robot:leaked"]}
    - {name: scanner, repositories: ["**"], scan: ["robot:scanner"], push: ["robot:scanner"]}
    - {name: deploy, repositories: ["team/**"], pull: ["` + managedRobot + `"]}
` + laterAdmin

	// laterAdmin is a rule that takes effect only after the store has been filled.
	laterAdmin = `    - {name: admin, admin: ["` + managedRobot + `"]}
`
)

// Token is an access token that may read only some paths.
type Token struct {
	Secret    string `json:"secret"`
	Allowed   string `json:"allowed"`   // a path that the token may read
	Forbidden string `json:"forbidden"` // a path that the token may not read
}

// token creates a token that may pull from the given repositories.
func (w *writer) token(program, dir, owner, repositories, allowed, forbidden string) {
	secret := output(program, dir, "token", "create", "--config", "registry.yml", "--for", owner, "--repositories", repositories, "--actions", "pull")
	w.found.Tokens = append(w.found.Tokens, Token{Secret: strings.TrimSpace(string(secret)), Allowed: allowed, Forbidden: forbidden})
}

// tokensWithCreators creates two tokens for one robot. When the robot later becomes an
// administrator, the operator's token gains that right, and the manager's token does not.
func (w *writer) tokensWithCreators(program, dir string) {
	secret := output(program, dir, "token", "create", "--config", "registry.yml", "--for", managedRobot)
	w.found.Tokens = append(w.found.Tokens, Token{Secret: strings.TrimSpace(string(secret)), Allowed: "/ui/cluster", Forbidden: "/v2/library/hello/manifests/1.0"})

	body, _ := w.must(http.StatusCreated, http.MethodPost, "/ui/tokens/create", "application/json", []byte(`{"robot": "`+managedRobot+`"}`))
	var token struct{ Secret string }
	check(json.Unmarshal(body, &token))
	w.found.Tokens = append(w.found.Tokens, Token{Secret: token.Secret, Allowed: "/v2/team/app/manifests/v1", Forbidden: "/ui/cluster"})
}

// revokedToken creates a token, and revokes it after it has reached the bucket.
func (w *writer) revokedToken(program, dir string) {
	var token struct{ ID, Secret string }
	check(json.Unmarshal(output(program, dir, "token", "create", "--config", "registry.yml", "--for", "robot:leaked", "--json"), &token))
	syncBucket(program, dir)
	output(program, dir, "token", "revoke", "--config", "registry.yml", token.ID)
	w.found.Revoked = token.Secret
}
