package server_test

import (
	"crypto/tls"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// A renewed certificate is used without a restart, and an invalid certificate is ignored.
func TestCertificateIsRenewed(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	_, cert, key := newCertificate(t, dir, "old")
	r := configFile{
		http:      fmt.Sprintf("tls: {certificate: %q, key: %q}", cert, key),
		elliptics: oneGroup(t),
	}.start(t)
	name := func() string {
		conn, err := tls.Dial("tcp", r.Addr().String(), &tls.Config{InsecureSkipVerify: true})
		require.NoError(t, err)
		defer conn.Close()
		return conn.ConnectionState().PeerCertificates[0].Subject.CommonName
	}
	require.Equal(t, "old", name())
	newCertificate(t, dir, "new")
	requireSoon(t, func() bool { return name() == "new" }, "the files have changed")

	filetest.Write(t, cert, "broken")
	require.ErrorContains(t, r.Reload(), "http.tls.certificate")
	require.Equal(t, "new", name())
	newCertificate(t, dir, "newest")
	require.NoError(t, r.Reload())
	require.Equal(t, "newest", name())
}
