package certs

import (
	"context"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/httperr"
)

const (
	// The authority chooses the time between two queries, up to a limit.
	defaultQueryInterval = 6 * time.Hour
	maxQueryInterval     = 24 * time.Hour
	maxResponseSize      = 1 << 20
)

// renewalInfo is the authority's advice on when to renew a certificate (ARI, RFC 9773). An
// authority moves the window forward before it revokes the certificate.
type renewalInfo struct {
	SuggestedWindow struct{ Start, End time.Time }

	queryInterval time.Duration
}

// renewalInfo returns nil if the authority has no renewal information.
func (a *authority) renewalInfo(ctx context.Context, leaf *x509.Certificate) (*renewalInfo, error) {
	if len(leaf.AuthorityKeyId) == 0 {
		return nil, nil
	}
	var directory struct{ RenewalInfo string }
	if _, err := getJSON(ctx, a.options.directory(), &directory); err != nil {
		return nil, err
	}
	if directory.RenewalInfo == "" {
		return nil, nil
	}
	info := &renewalInfo{queryInterval: defaultQueryInterval}
	header, err := getJSON(ctx, strings.TrimSuffix(directory.RenewalInfo, "/")+"/"+certificateID(leaf), info)
	if err != nil {
		return nil, err
	}
	if window := info.SuggestedWindow; window.Start.IsZero() || !window.End.After(window.Start) {
		return nil, errors.New("the suggested window is invalid")
	}
	if pause, ok := httperr.RetryAfter(header.Get("Retry-After"), maxQueryInterval); ok {
		info.queryInterval = pause
	}
	return info, nil
}

// certificateID identifies a certificate as in RFC 9773, section 4.1.
func certificateID(leaf *x509.Certificate) string {
	// In DER, the first bit of an integer is its sign.
	serial := leaf.SerialNumber.FillBytes(make([]byte, leaf.SerialNumber.BitLen()/8+1))
	return base64.RawURLEncoding.EncodeToString(leaf.AuthorityKeyId) + "." + base64.RawURLEncoding.EncodeToString(serial)
}

// getJSON decodes the response to a GET request, and returns its header.
func getJSON(ctx context.Context, url string, value any) (http.Header, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("User-Agent", userAgent)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s answered with status %d", url, response.StatusCode)
	}
	return response.Header, json.NewDecoder(io.LimitReader(response.Body, maxResponseSize)).Decode(value)
}
