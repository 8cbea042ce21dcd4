package main

import (
	"encoding/json"
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/coreos/go-oidc/v3/oidc/oidctest"
)

const (
	traveler    = "traveler"
	loginsRules = `policy:
  access:
    - {name: all, repositories: ["**"], push: [` + user + `], pull: [users]}
`
)

// writeLogins writes a store that has imported the logins of another site. The token of a user of
// single sign-on works only after that user's next sign-in, and must be kept until then.
func writeLogins(program, dir string) Contents {
	bucket := startBucket()
	defer bucket.Close()
	w := new(writer)
	token := backUpSignIn(program, bucket)
	w.found.IssuerUsers = []IssuerUser{{Name: "company:" + traveler, Token: token, Active: time.Now().UTC()}}

	configure(dir, strings.Replace(configFirst, "path: users}", "path: users}, "+issuerConfig, 1)+loginsRules)
	defer w.start(program, dir)()
	w.image("library/hello", "1.0", "hello")
	check(os.Setenv("AWS_ACCESS_KEY_ID", "test"))
	check(os.Setenv("AWS_SECRET_ACCESS_KEY", "test"))
	check(os.Setenv("AWS_REGION", "us-east-1"))
	check(os.Setenv("AWS_ENDPOINT_URL", bucket.URL))
	output(program, dir, "import", "s3://images/production", "--logins-only", "--config", "registry.yml")
	return w.found
}

// backUpSignIn runs a site until its bucket has the token of a sign-in, and returns that token.
func backUpSignIn(program string, bucket *bucketServer) string {
	dir, err := os.MkdirTemp("", "site-")
	check(err)
	defer os.RemoveAll(dir)
	issuer := startIssuer(func() fields { return fields{"sub": traveler} })
	defer issuer.Close()
	address := freeAddresses(1)[0]
	configure(dir, strings.NewReplacer(
		`"127.0.0.1:0"`, fmt.Sprintf(`%q, host: "http://%[1]s"`, address),
		"path: users}", fmt.Sprintf("path: users}, oidc: [{name: company, issuer: %q, audience: registry, signin: true}]", issuer.URL),
	).Replace(configFirst)+loginsRules+bucket.connect(bucketConfig))
	server := new(writer).launch(program, dir)
	defer func() { check(server.Process.Kill()) }()

	token := signIn(address)
	syncBucket(program, dir)
	return token
}

// signIn signs in with a browser, and returns the token that the page shows.
func signIn(address string) string {
	cookies, err := cookiejar.New(nil)
	check(err)
	response, err := (&http.Client{Jar: cookies, Timeout: time.Minute}).Get("http://" + address + "/login/with/company")
	check(err)
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	check(err)
	token := regexp.MustCompile(`ellreg_\w+`).Find(page)
	if token == nil {
		log.Fatalf("the page has no token: %s", page)
	}
	return string(token)
}

// startIssuer starts an issuer that signs in every browser with the claims of person.
func startIssuer(person func() fields) *httptest.Server {
	documents := &oidctest.Server{PublicKeys: []oidctest.PublicKey{{PublicKey: issuerKey().Public(), KeyID: "fixture", Algorithm: oidc.ES256}}}
	mux := http.NewServeMux()
	server := httptest.NewServer(mux)
	documents.SetIssuer(server.URL)
	mux.Handle("/", documents)
	// The code is the nonce, so that the issuer needs no state.
	mux.HandleFunc("/auth", func(w http.ResponseWriter, r *http.Request) {
		query := url.Values{"code": {r.FormValue("nonce")}, "state": {r.FormValue("state")}}
		http.Redirect(w, r, r.FormValue("redirect_uri")+"?"+query.Encode(), http.StatusFound)
	})
	mux.HandleFunc("/token", func(w http.ResponseWriter, r *http.Request) {
		all := fields{"iss": server.URL, "aud": "registry", "nonce": r.FormValue("code"), "exp": time.Now().Add(time.Minute).Unix()}
		maps.Copy(all, person())
		claims, err := json.Marshal(all)
		check(err)
		w.Header().Set("Content-Type", "application/json")
		check(json.NewEncoder(w).Encode(fields{"access_token": "unused", "id_token": oidctest.SignIDToken(issuerKey(), "fixture", oidc.ES256, string(claims))}))
	})
	return server
}
