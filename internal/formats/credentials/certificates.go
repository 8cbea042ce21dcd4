package credentials

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"strings"
)

// LoadKeyPair reads a server's certificate, its chain, and its key. The server's certificate need
// not be the first one in certFile.
func LoadKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	chain, err := ReadText(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := ReadText(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	if isEncrypted(key) {
		return tls.Certificate{}, fmt.Errorf("%s needs a password, which the registry cannot ask for: remove the password with \"openssl pkey -in %[1]s -out FILE\"", keyFile)
	}
	pair, err := tls.X509KeyPair(chain, key)
	if err == nil {
		return pair, checkChain(certFile, pair)
	}
	var certs []*pem.Block
	for block := range blocks(chain) {
		if block.Type == "CERTIFICATE" {
			certs = append(certs, block)
		}
	}
	for i := 1; i < min(len(certs), maxChain); i++ {
		var b bytes.Buffer
		_ = pem.Encode(&b, certs[i]) // Writing to a buffer never fails.
		for j, other := range certs {
			if j != i {
				_ = pem.Encode(&b, other)
			}
		}
		if pair, other := tls.X509KeyPair(b.Bytes(), key); other == nil {
			return pair, checkChain(certFile, pair)
		}
	}
	if _, cerr := ReadCertificates(certFile); cerr != nil {
		// Prefer this error, which says what is wrong with the certificate file.
		return tls.Certificate{}, cerr
	}
	return tls.Certificate{}, fmt.Errorf("%s and %s: %w", certFile, keyFile, err)
}

// checkChain returns an error if any certificate of the chain is damaged, because every client
// would refuse the chain. tls.X509KeyPair checks only the first certificate.
func checkChain(file string, pair tls.Certificate) error {
	for i, der := range pair.Certificate {
		if _, err := x509.ParseCertificate(der); err != nil {
			return fmt.Errorf("%s: certificate %d of the chain is damaged: %w", file, i+1, err)
		}
	}
	return nil
}

// maxChain limits how many certificates of a file LoadKeyPair tries when it looks for the
// certificate that matches the private key.
const maxChain = 20

// isEncrypted reports whether a key needs a password.
func isEncrypted(key []byte) bool {
	for block := range blocks(key) {
		if block.Type == "ENCRYPTED PRIVATE KEY" || strings.Contains(block.Headers["Proc-Type"], "ENCRYPTED") {
			return true
		}
	}
	return false
}

// blocks iterates over the PEM blocks of a text.
func blocks(text []byte) func(yield func(*pem.Block) bool) {
	return func(yield func(*pem.Block) bool) {
		for {
			var block *pem.Block
			block, text = pem.Decode(text)
			if block == nil || !yield(block) {
				return
			}
		}
	}
}

// ReadCertificates reads all certificates of a file in PEM. It fails if there is none.
func ReadCertificates(path string) ([]*x509.Certificate, error) {
	text, err := ReadText(path)
	if err != nil {
		return nil, err
	}
	var list []*x509.Certificate
	others := ""
	for block := range blocks(text) {
		if block.Type != "CERTIFICATE" {
			others = block.Type
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("%s: certificate %d: %w", path, len(list)+1, err)
		}
		list = append(list, cert)
	}
	switch {
	case len(list) > 0:
		return list, nil
	case others != "":
		return nil, fmt.Errorf("%s holds no certificate in PEM, but a block of the type %q", path, others)
	}
	if _, err := x509.ParseCertificates(text); err == nil && len(text) > 0 {
		return nil, fmt.Errorf("%s is in DER: convert it to PEM with \"openssl x509 -inform der -in %[1]s -out FILE\"", path)
	}
	return nil, fmt.Errorf("%s holds no certificate in PEM", path)
}

// AddCertificates adds the certificates of a file to a pool, and skips certificates that cannot be
// parsed. It fails if the file has no usable certificate.
func AddCertificates(pool *x509.CertPool, path string) error {
	text, err := ReadText(path)
	if err != nil {
		return err
	}
	if !pool.AppendCertsFromPEM(text) {
		// AppendCertsFromPEM gives no reason, so call ReadCertificates for a precise error. If that
		// call succeeds, the file has just changed, and a general error must do.
		if _, err = ReadCertificates(path); err == nil {
			err = fmt.Errorf("%s holds no certificate in PEM", path)
		}
	}
	return err
}
