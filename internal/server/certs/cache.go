package certs

import (
	"context"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"

	"golang.org/x/crypto/acme/autocert"
)

// These names follow autocert's layout of the cache directory. Besides the account key, the
// directory has a file for each certificate. That file is named after the host, and holds the
// private key followed by the chain, in PEM.
const (
	accountKeyFile       = "acme_account+key"
	legacyAccountKeyFile = "acme_account.key"
	challengeSuffix      = "+token"
)

// cacheError is a failure to read or write the cache.
type cacheError struct{ error }

func (a *authority) load(ctx context.Context, file string) (*tls.Certificate, error) {
	text, err := a.cache.Get(ctx, file)
	if err != nil {
		return nil, err
	}
	cert, err := tls.X509KeyPair(text, text)
	if err != nil {
		return nil, err
	}
	return &cert, nil
}

func (a *authority) store(ctx context.Context, file string, cert *tls.Certificate) error {
	text, err := encode(cert.PrivateKey, cert.Certificate)
	if err != nil {
		return err
	}
	if err := a.cache.Put(ctx, file, text); err != nil {
		return cacheError{err}
	}
	return nil
}

// accountKey returns the ACME account key from the cache directory. If the directory has no key,
// accountKey creates one.
func (a *authority) accountKey(ctx context.Context) (crypto.Signer, error) {
	for _, file := range []string{accountKeyFile, legacyAccountKeyFile} {
		text, err := a.cache.Get(ctx, file)
		if errors.Is(err, autocert.ErrCacheMiss) {
			continue
		}
		if err != nil {
			return nil, cacheError{err}
		}
		if key := parseKey(text); key != nil {
			return key, nil
		}
		return nil, cacheError{fmt.Errorf("the account key %s is damaged, and can be deleted", file)}
	}
	key, err := newKey(false)
	if err != nil {
		return nil, err
	}
	return key, a.store(ctx, accountKeyFile, &tls.Certificate{PrivateKey: key})
}

// parseKey returns the private key in a PEM text, or nil.
func parseKey(text []byte) crypto.Signer {
	block, _ := pem.Decode(text)
	if block == nil {
		return nil
	}
	if key, err := x509.ParseECPrivateKey(block.Bytes); err == nil {
		return key
	}
	if key, err := x509.ParsePKCS1PrivateKey(block.Bytes); err == nil {
		return key
	}
	key, _ := x509.ParsePKCS8PrivateKey(block.Bytes)
	signer, _ := key.(crypto.Signer)
	return signer
}

// encode returns a private key, followed by a chain of certificates, in PEM.
func encode(key crypto.PrivateKey, chain [][]byte) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	text := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
	for _, cert := range chain {
		text = append(text, encodeCertificate(cert)...)
	}
	return text, nil
}

func encodeCertificate(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.IsDir()
}
