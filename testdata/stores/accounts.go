package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"
)

// Accounts describes the accounts in a store.
type Accounts struct {
	Logins []Login `json:"logins"`
	// Invitation is the unused code of the account Invited.
	Invitation string `json:"invitation"`
	Invited    string `json:"invited"`
	// LastUse is the day on which the account "dormant" was used.
	LastUse time.Time `json:"last_use"`
}

// Login is a password or a token, with the status that it gets for a path.
type Login struct {
	Name   string `json:"name"`
	Secret string `json:"secret"`
	Path   string `json:"path"`
	Status int    `json:"status"`
}

// manageAccounts creates accounts, and changes most of them after they have reached the bucket.
func (w *writer) manageAccounts(program, dir string) {
	admin := &writer{base: w.base, name: administrator}
	unchanged := admin.createAccount("unchanged")
	renewed := admin.createAccount("renewed")
	demoted := admin.createAccount("demoted")
	removed := admin.createAccount("removed")
	validToken := unchanged.personalToken()
	endedToken := removed.personalToken()
	w.found.Accounts = &Accounts{Invited: "invited", Invitation: admin.invite("invited")}
	syncBucket(program, dir)

	const newPassword = "a second password"
	renewed.post(http.StatusOK, "/ui/accounts/password", fields{"current": renewed.secret, "password": newPassword})
	admin.post(http.StatusOK, "/ui/accounts/groups", fields{"name": demoted.name})
	admin.post(http.StatusOK, "/ui/accounts/remove", fields{"name": removed.name})

	w.recordLogin(unchanged.name, unchanged.secret, http.StatusOK)
	w.recordLogin(unchanged.name, validToken, http.StatusOK)
	w.recordLogin(renewed.name, newPassword, http.StatusOK)
	w.recordLogin(renewed.name, renewed.secret, http.StatusUnauthorized)
	w.recordLogin(demoted.name, demoted.secret, http.StatusForbidden)
	w.recordLogin(removed.name, removed.secret, http.StatusUnauthorized)
	w.recordLogin(removed.name, endedToken, http.StatusUnauthorized)
}

// useAccountOnce creates the account "dormant", whose only request is a refused pull.
func (w *writer) useAccountOnce() {
	admin := &writer{base: w.base, name: administrator}
	admin.createAccount("dormant").must(http.StatusForbidden, http.MethodGet, "/v2/"+auditedRepository+"/manifests/1.0", "", nil)
	await(func() error {
		body, _ := admin.must(http.StatusOK, http.MethodGet, "/ui/people?filter=dormant", "", nil)
		var people struct{ Users []struct{ Used time.Time } }
		check(json.Unmarshal(body, &people))
		if len(people.Users) != 1 || people.Users[0].Used.IsZero() {
			return fmt.Errorf("the account has no day of last use: %s", body)
		}
		w.found.Accounts.LastUse = people.Users[0].Used
		return nil
	})
}

// invite invites a developer, and returns the invitation's code.
func (w *writer) invite(name string) string {
	body := w.post(http.StatusCreated, "/ui/accounts/invite", fields{"name": name, "groups": []string{"developers"}})
	var invitation struct{ URL string }
	check(json.Unmarshal(body, &invitation))
	_, code, _ := strings.Cut(invitation.URL, "#")
	return code
}

// createAccount returns a client with the password of a new developer.
func (w *writer) createAccount(name string) *writer {
	account := &writer{base: w.base, name: name, secret: "the password of " + name}
	w.post(http.StatusOK, "/ui/invitation", fields{"code": w.invite(name), "password": account.secret})
	return account
}

func (w *writer) personalToken() string {
	var token struct{ Secret string }
	check(json.Unmarshal(w.post(http.StatusCreated, "/ui/tokens/create", fields{}), &token))
	return token.Secret
}

func (w *writer) recordLogin(name, secret string, status int) {
	const path = "/v2/team/app/tags/list"
	client := &writer{base: w.base, name: name, secret: secret}
	client.must(status, http.MethodGet, path, "", nil)
	w.found.Accounts.Logins = append(w.found.Accounts.Logins, Login{Name: name, Secret: secret, Path: path, Status: status})
}

type fields map[string]any

func (w *writer) post(status int, path string, request fields) []byte {
	body, err := json.Marshal(request)
	check(err)
	response, _ := w.must(status, http.MethodPost, path, "application/json", body)
	return response
}
