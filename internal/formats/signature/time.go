package signature

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/notaryproject/tspclient-go"
)

// stampAuthority issues timestamps as in RFC 3161.
type stampAuthority struct {
	certificates []*x509.Certificate
	roots        *x509.CertPool
}

func newStampAuthority(certificates []*x509.Certificate) stampAuthority {
	s := stampAuthority{certificates, x509.NewCertPool()}
	for _, c := range certificates {
		s.roots.AddCert(c)
	}
	return s
}

var errNoTime = errors.New("no configured authority has issued this timestamp for this signature")

// maxTimes bounds the timestamps, and the log entries, of a signature.
const maxTimes = 4

// stampedBy returns when a signature existed, according to a timestamp.
func stampedBy(token *tspclient.SignedToken, signature []byte) func(*authority) (time.Time, error) {
	return func(a *authority) (time.Time, error) {
		info, err := token.Info()
		if err != nil {
			return time.Time{}, err
		}
		stamp, err := info.Validate(signature)
		if err != nil {
			return time.Time{}, err
		}
		if len(token.Certificates) > maxChain || slices.ContainsFunc(token.Certificates, func(c *x509.Certificate) bool { return !isQuick(c.PublicKey) }) {
			return time.Time{}, errNoTime
		}
		for _, s := range a.stamps {
			signed := *token
			signed.Certificates = slices.Concat(token.Certificates, s.certificates) // some leave theirs out
			if _, err := signed.Verify(context.Background(), x509.VerifyOptions{Roots: s.roots, CurrentTime: stamp.Value}); err == nil {
				return stamp.Value, nil
			}
		}
		return time.Time{}, errNoTime
	}
}

// addStamp adds a timestamp to a signature, in a response of an authority or alone.
func (p *proof) addStamp(der []byte) {
	if len(p.times) >= maxTimes {
		return
	}
	var response tspclient.Response
	token, err := tspclient.ParseSignedToken(der)
	if err != nil {
		if response.UnmarshalBinary(der) != nil {
			return
		}
		if token, err = response.SignedToken(); err != nil {
			return
		}
	}
	p.times = append(p.times, stampedBy(token, p.signature))
}

// logEntry is an entry of a transparency log, with the promise of the log to keep it.
type logEntry struct {
	body      []byte
	log       []byte // its ID
	index, at int64  // at is in seconds since 1970
	promise   []byte
}

// addLogEntry adds an entry to a signature. What has the signature in it was written
// after the signature.
func (p *proof) addLogEntry(e *logEntry) {
	once := base64.StdEncoding.EncodeToString(p.signature)
	twice := base64.StdEncoding.EncodeToString([]byte(once))
	if len(p.times) >= maxTimes || len(p.signature) == 0 || !bytes.Contains(e.body, []byte(once)) && !bytes.Contains(e.body, []byte(twice)) {
		return
	}
	id := hex.EncodeToString(e.log)
	said := fmt.Appendf(nil, `{"body":%q,"integratedTime":%d,"logID":%q,"logIndex":%d}`, base64.StdEncoding.EncodeToString(e.body), e.at, id, e.index)
	p.times = append(p.times, func(a *authority) (time.Time, error) {
		if key, known := a.logs[id]; !known || !verifies(key, said, e.promise) {
			return time.Time{}, errNoTime
		}
		return time.Unix(e.at, 0), nil
	})
}
