package certs

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/crypto/acme"
	"golang.org/x/crypto/acme/autocert"
)

const (
	userAgent      = "elliptics-registry"
	requestTimeout = 30 * time.Second
	maxRetries     = 5 // retries per request
)

// authority is a client for an ACME certificate authority (RFC 8555). It keeps the account key and
// the certificates in a cache directory.
type authority struct {
	options Options
	cache   autocert.DirCache

	ordering   sync.Mutex // serializes orders, which share the account key and the challenges
	challenges sync.Map   // maps a name to the *tls.Certificate that answers its pending challenge
}

// obtain orders a certificate with a new key.
func (a *authority) obtain(ctx context.Context, name string, useRSA bool) (*tls.Certificate, error) {
	a.ordering.Lock()
	defer a.ordering.Unlock()
	client, err := a.register(ctx)
	if err != nil {
		return nil, err
	}
	order, err := client.AuthorizeOrder(ctx, acme.DomainIDs(name))
	if err != nil {
		return nil, err
	}
	for _, url := range order.AuthzURLs {
		if err := a.authorize(ctx, client, url, name); err != nil {
			return nil, err
		}
	}
	if _, err := client.WaitOrder(ctx, order.URI); err != nil {
		return nil, err
	}
	key, err := newKey(useRSA)
	if err != nil {
		return nil, err
	}
	request := &x509.CertificateRequest{DNSNames: []string{name}}
	if len(name) <= maxCommonName {
		request.Subject = pkix.Name{CommonName: name}
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, request, key)
	if err != nil {
		return nil, err
	}
	chain, err := finalize(ctx, client, order, csr)
	if err != nil {
		return nil, err
	}
	text, err := encode(key, chain)
	if err != nil {
		return nil, err
	}
	cert, err := tls.X509KeyPair(text, text) // checks that the certificate is for this key
	return &cert, err
}

// register returns a client with an account, which it creates if necessary.
func (a *authority) register(ctx context.Context) (*acme.Client, error) {
	key, err := a.accountKey(ctx)
	if err != nil {
		return nil, err
	}
	client := &acme.Client{
		Key: key, DirectoryURL: a.options.DirectoryURL, UserAgent: userAgent,
		HTTPClient: &http.Client{Timeout: requestTimeout}, RetryBackoff: retryBackoff,
	}
	account := new(acme.Account)
	if a.options.Email != "" {
		account.Contact = []string{"mailto:" + a.options.Email}
	}
	if _, err := client.Register(ctx, account, acme.AcceptTOS); err != nil && !isRegistered(err) {
		return nil, err
	}
	return client, nil
}

func isRegistered(err error) bool {
	refusal, ok := errors.AsType[*acme.Error](err)
	return errors.Is(err, acme.ErrAccountAlreadyExists) || ok && refusal.StatusCode == http.StatusConflict
}

// retryBackoff implements acme.Client.RetryBackoff, and does not retry after HTTP 429. The default
// backoff would silently wait for the end of a rate limit, which can take days.
func retryBackoff(attempt int, _ *http.Request, response *http.Response) time.Duration {
	if attempt > maxRetries || response.StatusCode == http.StatusTooManyRequests {
		return 0
	}
	return time.Duration(attempt) * 500 * time.Millisecond
}

// authorize proves control of a name with the challenge tls-alpn-01 (RFC 8737).
func (a *authority) authorize(ctx context.Context, client *acme.Client, url, name string) error {
	authorization, err := client.GetAuthorization(ctx, url)
	if err != nil {
		return err
	}
	if authorization.Status == acme.StatusValid {
		return nil
	}
	i := slices.IndexFunc(authorization.Challenges, func(c *acme.Challenge) bool { return c.Type == "tls-alpn-01" })
	if i < 0 {
		return errors.New("the authority does not offer the challenge tls-alpn-01")
	}
	challenge := authorization.Challenges[i]
	answer, err := client.TLSALPN01ChallengeCert(challenge.Token, name)
	if err != nil {
		return err
	}
	a.challenges.Store(name, &answer)
	defer a.challenges.Delete(name)
	// Store the challenge certificate in the cache directory, because the CA may connect to another
	// machine that shares the directory. A single machine does not need this file, so an error such
	// as a full disk is ignored.
	_ = a.store(ctx, name+challengeSuffix, &answer)
	defer func() { _ = a.cache.Delete(context.WithoutCancel(ctx), name+challengeSuffix) }()
	if _, err := client.Accept(ctx, challenge); err != nil {
		return err
	}
	_, err = client.WaitAuthorization(ctx, url)
	return err
}

// challengeCertificate returns the certificate that answers the pending tls-alpn-01 challenge for a
// name.
func (a *authority) challengeCertificate(ctx context.Context, name string) (*tls.Certificate, error) {
	if answer, ok := a.challenges.Load(name); ok {
		return answer.(*tls.Certificate), nil
	}
	return a.load(ctx, name+challengeSuffix)
}

// finalize submits the certificate request, and returns the chain in DER.
func finalize(ctx context.Context, client *acme.Client, order *acme.Order, csr []byte) ([][]byte, error) {
	chain, _, err := client.CreateOrderCert(ctx, order.FinalizeURL, csr, true)
	if _, refused := errors.AsType[*acme.Error](err); err == nil || refused {
		return chain, err
	}
	// The CA has not refused the request, so it may still issue the certificate. CreateOrderCert
	// waits for the certificate by polling the URL in the response's Location header. That fails if
	// the CA omits the header, which RFC 8555 allows. So poll the order's own URL instead.
	issued, waitErr := client.WaitOrder(ctx, order.URI)
	if waitErr != nil {
		return nil, waitErr
	}
	if issued.Status != acme.StatusValid {
		return nil, err
	}
	return client.FetchCert(ctx, issued.CertURL, true)
}

func newKey(useRSA bool) (crypto.Signer, error) {
	if useRSA {
		return rsa.GenerateKey(rand.Reader, 2048)
	}
	return ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
}
