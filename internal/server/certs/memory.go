package certs

import (
	"bytes"
	"context"
	"crypto/x509"
)

// Memory keeps a value across restarts.
type Memory interface {
	// Load returns nil if nothing was saved.
	Load(ctx context.Context) ([]byte, error)
	Save(ctx context.Context, value []byte) error
}

// SyncIntermediates saves the intermediates of the current certificate in memory. If there are
// none, it recalls the saved ones, so that a restart does not hide an incomplete chain. After a
// success, it does no I/O until the certificate changes.
func (c *Files) SyncIntermediates(ctx context.Context, memory Memory) error {
	c.mu.Lock()
	c.refresh()
	current, isDone := c.current, c.synced == c.current
	c.mu.Unlock()
	if isDone || isSelfIssued(current.Leaf) {
		return nil
	}
	saved, err := memory.Load(ctx)
	if err != nil {
		return err
	}
	var signers []byte
	for _, cert := range issuersOf(current.Leaf, intermediatesOf(current)) {
		signers = append(signers, cert.Raw...)
	}
	if len(signers) > 0 && !bytes.Equal(signers, saved) {
		if err := memory.Save(ctx, signers); err != nil {
			return err
		}
	}
	recalled, _ := x509.ParseCertificates(saved) // A damaged value is merely no evidence.

	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.intermediates) == 0 {
		c.intermediates = recalled
	}
	c.synced = current
	return nil
}
