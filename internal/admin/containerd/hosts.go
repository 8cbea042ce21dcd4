package containerd

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/BurntSushi/toml"
)

// mirror is a server that containerd asks for images of another registry.
type mirror struct {
	url          *url.URL // of its API
	capabilities []string
	header       http.Header
	tls          *tls.Config
}

// oneOrMore is a string, or a list of strings.
type oneOrMore []string

func (list *oneOrMore) UnmarshalTOML(value any) error {
	values, ok := value.([]any)
	if !ok {
		values = []any{value}
	}
	for _, v := range values {
		text, ok := v.(string)
		if !ok {
			return fmt.Errorf("%v is not a text", v)
		}
		*list = append(*list, text)
	}
	return nil
}

type mirrorConfig struct {
	Capabilities []string             `toml:"capabilities"`
	CA           oneOrMore            `toml:"ca"`
	SkipVerify   bool                 `toml:"skip_verify"`
	Header       map[string]oneOrMore `toml:"header"`
	OverridePath bool                 `toml:"override_path"`
}

// readMirrors returns the mirrors of a hosts.toml in the order of the file, which is the
// one in which containerd asks them.
func readMirrors(file string) ([]mirror, error) {
	var config struct {
		Host map[string]mirrorConfig `toml:"host"`
	}
	metadata, err := toml.DecodeFile(file, &config)
	if err != nil { // containerd logs it, and goes on without the file
		return nil, fmt.Errorf("containerd ignores %s: %w", file, err)
	}
	var mirrors []mirror
	var names []string
	for _, key := range metadata.Keys() {
		if len(key) < 2 || key[0] != "host" || slices.Contains(names, key[1]) {
			continue
		}
		names = append(names, key[1])
		m, err := config.Host[key[1]].mirror(key[1], filepath.Dir(file))
		if err != nil {
			return nil, fmt.Errorf("%s: %s: %w", file, key[1], err)
		}
		mirrors = append(mirrors, m)
	}
	if len(mirrors) == 0 {
		return nil, fmt.Errorf(`%s names no mirror: add [host."https://mirror.example.com"]`, file)
	}
	return mirrors, nil
}

func (c mirrorConfig) mirror(address, dir string) (m mirror, err error) {
	if !strings.HasPrefix(address, "http") {
		address = "https://" + address
	}
	if m.url, err = url.Parse(address); err != nil {
		return m, errors.Unwrap(err)
	}
	if !c.OverridePath && path.Base(m.url.Path) != "v2" {
		m.url = m.url.JoinPath("v2")
	}
	m.capabilities = c.Capabilities
	m.header = make(http.Header)
	for name, values := range c.Header {
		m.header[http.CanonicalHeaderKey(name)] = values
	}
	m.tls = &tls.Config{InsecureSkipVerify: c.SkipVerify} //nolint:gosec // as containerd does
	if len(c.CA) == 0 {
		return m, nil
	}
	if m.tls.RootCAs, err = x509.SystemCertPool(); err != nil {
		return m, err
	}
	for _, name := range c.CA {
		if !filepath.IsAbs(name) {
			name = filepath.Join(dir, name)
		}
		pem, err := os.ReadFile(name)
		if err != nil {
			return m, err
		}
		if !m.tls.RootCAs.AppendCertsFromPEM(pem) {
			return m, fmt.Errorf("%s has no certificate", name)
		}
	}
	return m, nil
}
