package credentials_test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/binary"
	"encoding/pem"
	"os"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/certtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// encodings are the text encodings in which editors save files.
var encodings = map[string]func(text string) []byte{
	"UTF-8":             func(s string) []byte { return []byte(s) },
	"UTF-8 with a mark": func(s string) []byte { return []byte("\ufeff" + s) },
	"UTF-16LE":          func(s string) []byte { return inUTF16(binary.LittleEndian, s) },
	"UTF-16BE":          func(s string) []byte { return inUTF16(binary.BigEndian, s) },
}

func inUTF16(order binary.ByteOrder, s string) []byte {
	var b bytes.Buffer
	_ = binary.Write(&b, order, utf16.Encode([]rune("\ufeff"+s)))
	return b.Bytes()
}

const hash = "$2y$05$926C3y10Quzn/LnqQH86VOEVh/18T6RnLaS.khre96jLNL/7e.K5W"

func TestReadPasswords(t *testing.T) {
	for name, encode := range encodings {
		file := filetest.Temp(t, "file", encode("анна:"+hash+"\r\n\r\n# bert is away\nbert\n clara:"+hash+" \ndora:{SHA}5siv5c0SHx681xU6GiSx9ZQryqs=\n:\n"))
		users, ignored, err := credentials.ReadPasswords(file)
		require.NoError(t, err, name)
		require.Equal(t, credentials.Passwords{"анна": []byte(hash), "clara": []byte(hash)}, users, name)
		require.Equal(t, []string{
			file + ": line 4 is ignored because it has no colon between a user and a hash; correct it, or delete it and run \"user add\"",
			file + ": line 6 is ignored because it has no bcrypt hash; set a password with \"user passwd\"",
			file + ": line 7 is ignored because it has no bcrypt hash; set a password with \"user passwd\"",
		}, ignored, name)
	}
	file := filetest.Temp(t, "file", "anna :"+hash+"\nbert:"+hash+":since May\n\"clara:"+hash+"\"\n'dora:x'\n")
	users, ignored, err := credentials.ReadPasswords(file)
	require.NoError(t, err)
	require.Len(t, users, 2)
	require.Contains(t, users, "anna")
	require.Equal(t, []string{file + ": line 3 is ignored because it is in quotes; remove them", file + ": line 4 is ignored because it is in quotes; remove them"}, ignored)
	users, ignored, err = credentials.ReadPasswords(filetest.Temp(t, "file", ""))
	require.NoError(t, err)
	require.Empty(t, users)
	require.Empty(t, ignored)
	file = filetest.Temp(t, "file", "# Gr\xfc\xdfe\nj\xf6rg:"+hash+"\nanna:"+hash+"\n")
	users, ignored, err = credentials.ReadPasswords(file)
	require.NoError(t, err)
	require.Equal(t, credentials.Passwords{"anna": []byte(hash)}, users)
	require.Equal(t, []string{file + ": line 2 is ignored because it is not valid UTF-8; save the file as UTF-8"}, ignored)
	_, ignored, err = credentials.ReadPasswords(filetest.Temp(t, "file", bytes.Repeat([]byte("x\n"), 100_000)))
	require.NoError(t, err)
	require.Len(t, ignored, 20)
}

// newKey returns a certificate, and its key, in PEM.
func newKey(t *testing.T, name string) (cert, key string) {
	t.Helper()
	pair := certtest.Issue(t, nil, x509.Certificate{Subject: pkix.Name{CommonName: name}})
	return string(pair.CertPEM), string(pair.KeyPEM)
}

func inPEM(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

func TestLoadKeyPair(t *testing.T) {
	ca, _ := newKey(t, "ca")
	cert, key := newKey(t, "server")
	load := func(cert, key []byte) (tls.Certificate, error) {
		return credentials.LoadKeyPair(filetest.Temp(t, "file", cert), filetest.Temp(t, "file", key))
	}
	for name, encode := range encodings {
		for _, chain := range []string{cert, cert + ca, ca + cert, ca + ca + cert, strings.TrimSpace(ca) + cert} {
			pair, err := load(encode(chain), encode(key))
			require.NoError(t, err, name)
			require.Equal(t, "server", pair.Leaf.Subject.CommonName, name)
		}
	}
	_, err := load([]byte(ca), []byte(key))
	require.ErrorContains(t, err, "does not match")
	_, err = load([]byte(cert+inPEM("CERTIFICATE", []byte{0, 0, 0})), []byte(key))
	require.ErrorContains(t, err, "certificate 2 of the chain is damaged")
	for _, encrypted := range []string{
		inPEM("ENCRYPTED PRIVATE KEY", []byte("x")),
		"-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\neA==\n-----END RSA PRIVATE KEY-----\n",
	} {
		_, err = load([]byte(cert), []byte(encrypted))
		require.ErrorContains(t, err, "needs a password")
		require.ErrorContains(t, err, "openssl pkey -in /")
	}
	_, err = credentials.LoadKeyPair("/none", "/none")
	require.ErrorIs(t, err, os.ErrNotExist)
}

func TestReadCertificates(t *testing.T) {
	one, key := newKey(t, "one")
	two, _ := newKey(t, "two")
	for name, encode := range encodings {
		file := filetest.Temp(t, "file", encode(strings.TrimSpace(one)+strings.TrimSpace(key)+two))
		list, err := credentials.ReadCertificates(file)
		require.NoError(t, err, name)
		require.Len(t, list, 2, name)
		require.Equal(t, "one", list[0].Subject.CommonName)
		require.NoError(t, credentials.AddCertificates(x509.NewCertPool(), file))
	}
	der, _ := pem.Decode([]byte(one))
	for content, want := range map[string]string{
		"":                              " holds no certificate in PEM",
		"text":                          " holds no certificate in PEM",
		string(der.Bytes):               " is in DER: convert it to PEM",
		inPEM("PUBLIC KEY", []byte{1}):  ` holds no certificate in PEM, but a block of the type "PUBLIC KEY"`,
		inPEM("CERTIFICATE", []byte{1}): ": certificate 1: ",
	} {
		file := filetest.Temp(t, "file", content)
		_, err := credentials.ReadCertificates(file)
		require.ErrorContains(t, err, file+want)
		require.ErrorContains(t, credentials.AddCertificates(x509.NewCertPool(), file), file+want)
	}
}

// FuzzPlain checks that no input makes the decoder panic.
func FuzzPlain(f *testing.F) {
	for _, encode := range encodings {
		f.Add(encode("text \U0001F600"))
	}
	f.Add([]byte("\xff\xfe\x00"))
	f.Fuzz(func(t *testing.T, text []byte) {
		plain := credentials.Plain(text)
		if len(plain) > 2*len(text) {
			t.Errorf("%d bytes of %d", len(plain), len(text))
		}
	})
}

// These cases are lines that a user might have pasted from a Compose file, a shell script, or a
// Traefik label.
func TestPastedPasswords(t *testing.T) {
	for line, want := range map[string]string{
		"anna:" + hash + " bert:" + hash:              "has more than one user",
		"anna:" + hash + ",bert:$apr1$salt$hash":      "has more than one user",
		"anna:" + hash + "bert:" + hash:               "has more than one user",
		"anna:" + strings.ReplaceAll(hash, "$", "$$"): "replace each $$ with $",
		"anna:" + strings.ReplaceAll(hash, "$", `\$`): "remove the backslashes",
		"anna: " + hash: "has a space after the colon",
	} {
		_, problems, err := credentials.ReadPasswords(filetest.Temp(t, "file", line))
		require.NoError(t, err)
		require.Len(t, problems, 1, line)
		require.Contains(t, problems[0], want)
		require.NotContains(t, problems[0], hash[7:])
	}
}

func TestIndentedPEM(t *testing.T) {
	const block = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
	indented := "    " + strings.ReplaceAll(strings.TrimSpace(block), "\n", "\n    ") + "\n"
	require.Equal(t, block+block, string(credentials.Plain([]byte(block+indented))))
	require.Equal(t, "  password\n", string(credentials.Plain([]byte("  password\n"))))
}
