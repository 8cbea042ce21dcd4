package main

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"time"
)

// SignIn is the token of a first sign-in. A second sign-in has changed its owner's groups.
type SignIn struct {
	Token  string `json:"token"`
	Gained string `json:"gained"`
	Lost   string `json:"lost"`
	Groups int    `json:"groups"` // how many the owner has
}

// writeSignIns writes a store with two people whose groups have changed. One has so many groups
// that they are stored compressed. The trail also has a named token, and the start of a push.
func writeSignIns(program, dir string) Contents {
	var person atomic.Pointer[fields]
	issuer := startIssuer(func() fields { return *person.Load() })
	defer issuer.Close()
	address := freeAddresses(1)[0]
	const rules = loginsRules + "    - {name: accounts, admin: [" + administrator + "]}\n"
	configure(dir, strings.NewReplacer(
		`"127.0.0.1:0"`, fmt.Sprintf(`%q, host: "http://%[1]s"`, address),
		"path: users}", fmt.Sprintf("path: users}, oidc: [{name: company, issuer: %q, audience: registry, signin: true, groups: groups}]", issuer.URL),
	).Replace(configFirst)+rules)
	w := new(writer)
	stop := w.start(program, dir)
	w.image("library/hello", "1.0", "hello")

	for subject, others := range map[string]int{"mover": 0, "joiner": 2500} {
		var groups []string
		for range others {
			groups = append(groups, rand.Text())
		}
		person.Store(&fields{"sub": subject, "groups": append(groups, "interns")})
		token := signIn(address)
		person.Store(&fields{"sub": subject, "groups": append(groups, "staff")})
		signIn(address)
		w.found.SignIns = append(w.found.SignIns, SignIn{Token: token, Gained: "company:staff", Lost: "company:interns", Groups: others + 1})
	}
	w.recordField("company:mover", "groups_removed")
	output(program, dir, "token", "create", "--config", "registry.yml", "--for", user, "--name", "laptop")
	w.recordField("laptop", "token_name")
	w.checkBeforePush("library/hello", "1.0")
	w.recordField("library/hello", "push_check")
	stop()
	configure(dir, strings.Replace(configFirst, "path: users}", "path: users}, "+issuerConfig, 1)+rules)
	return w.found
}

// checkBeforePush sends the HEAD request with which a push begins.
func (w *writer) checkBeforePush(repository, tag string) {
	body, _ := w.must(http.StatusOK, http.MethodGet, "/v2/token?scope=repository:"+repository+":pull,push", "", nil)
	var bearer struct{ Token string }
	check(json.Unmarshal(body, &bearer))
	r, err := http.NewRequest(http.MethodHead, w.base+"/v2/"+repository+"/manifests/"+tag, nil)
	check(err)
	r.Header.Set("Authorization", "Bearer "+bearer.Token)
	r.Header.Set("Accept", typeImage)
	response, err := (&http.Client{Timeout: time.Minute}).Do(r)
	check(err)
	check(response.Body.Close())
}
