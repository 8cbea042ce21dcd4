//go:build e2e

package kubernetes

import (
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/certtest"
)

func listen(s *shell) net.Listener {
	l, err := net.Listen("tcp", nodeAddress+":0")
	require.NoError(s, err)
	return l
}

// startMinIO serves the bucket "images" outside the cluster, and returns its endpoint. It puts the
// credentials in the shell's variables KEY_ID and KEY.
func startMinIO(s *shell) string {
	l, dir, key := listen(s), s.TempDir(), rand.Text()
	require.NoError(s, l.Close())
	require.NoError(s, os.Mkdir(filepath.Join(dir, "images"), 0o700))
	cmd := exec.Command("minio", "server", "--address", l.Addr().String(), dir)
	cmd.Env = []string{"HOME=" + s.dir, "MINIO_ROOT_USER=registry", "MINIO_ROOT_PASSWORD=" + key, "MINIO_UPDATE=off", "MINIO_BROWSER=off"}
	require.NoError(s, cmd.Start())
	s.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	s.env = append(s.env, "KEY_ID=registry", "KEY="+key)
	return "http://" + l.Addr().String()
}

// issuer is an OpenID Connect provider that publishes its key.
type issuer struct {
	*httptest.Server
	key *rsa.PrivateKey
}

var encode = base64.RawURLEncoding.EncodeToString

// startIssuer writes the issuer's certificate to the file ca.crt in the shell's directory.
func startIssuer(s *shell) *issuer {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	require.NoError(s, err)
	pair := certtest.Issue(s, nil, x509.Certificate{IPAddresses: []net.IP{net.ParseIP(nodeAddress)}, IsCA: true})
	s.write("ca.crt", string(pair.CertPEM))

	mux := http.NewServeMux()
	mux.HandleFunc("/.well-known/openid-configuration", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `{"issuer": "%s", "jwks_uri": "%[1]s/keys", "authorization_endpoint": "%[1]s/login", "token_endpoint": "%[1]s/token"}`, "https://"+r.Host)
	})
	mux.HandleFunc("/keys", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"keys": [{"kty": "RSA", "kid": "1", "alg": "RS256", "use": "sig", "e": "AQAB", "n": %q}]}`, encode(key.N.Bytes()))
	})
	server := &httptest.Server{
		Listener: listen(s), Config: &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute},
		TLS: &tls.Config{Certificates: []tls.Certificate{pair.TLS()}},
	}
	server.StartTLS()
	s.Cleanup(server.Close)
	s.env = append(s.env, "CLIENT_SECRET="+rand.Text())
	return &issuer{server, key}
}

// employee returns a client that logs in with an ID token.
func (i *issuer) employee(s *shell, name, group string) client {
	now := time.Now().Unix()
	claims := fmt.Appendf(nil, `{"iss": %q, "aud": "registry", "sub": %q, "groups": [%q], "iat": %d, "exp": %d}`, i.URL, name, group, now, now+900)
	token := encode([]byte(`{"alg": "RS256", "kid": "1"}`)) + "." + encode(claims)
	hash := sha256.Sum256([]byte(token))
	signature, err := rsa.SignPKCS1v15(nil, i.key, crypto.SHA256, hash[:])
	require.NoError(s, err)
	return client{name, token + "." + encode(signature), "app"}
}
