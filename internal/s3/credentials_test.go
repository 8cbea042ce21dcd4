package s3

import (
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf16"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/stretchr/testify/require"
)

func writeFile(t *testing.T, path, text string) string {
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// ClearEnvironment removes all settings for AWS, and returns an empty home directory.
func ClearEnvironment(t *testing.T) (home string) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	home = t.TempDir()
	t.Setenv("HOME", home)
	return home
}

// secretOf returns the secret key that the options select.
func secretOf(opt Options) (string, error) {
	creds, _, err := findCredentials(opt)
	if err != nil {
		return "", err
	}
	v, err := creds.GetWithContext(nil)
	return v.SecretAccessKey, err
}

func TestMountedSecretOverridesVariables(t *testing.T) {
	dir := ClearEnvironment(t)
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "old-s3cr3t")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", dir)
	secret, err := secretOf(Options{})
	require.NoError(t, err)
	require.Equal(t, "old-s3cr3t", secret, "the directory has no keys")

	writeFile(t, filepath.Join(dir, "AWS_ACCESS_KEY_ID"), "id")
	writeFile(t, filepath.Join(dir, "AWS_SECRET_ACCESS_KEY"), "new-s3cr3t")
	secret, err = secretOf(Options{})
	require.NoError(t, err)
	require.Equal(t, "new-s3cr3t", secret)
}

func TestFormsOfCredentialsFile(t *testing.T) {
	home := ClearEnvironment(t)
	const secret, plain = "s3cr3t#a;b=c\\", "[default]\naws_access_key_id = id\naws_secret_access_key = %s\n"
	text := fmt.Sprintf(plain, secret)
	wide := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(text)) {
		wide = append(wide, byte(unit), byte(unit>>8))
	}
	for name, text := range map[string]string{
		"plain":              text,
		"quotes":             fmt.Sprintf(plain, "'"+secret+"'"),
		"comment":            fmt.Sprintf(plain, secret+" # for the backup"),
		"tab and comment":    fmt.Sprintf(plain, secret+"\t# rotated"),
		"tabs and semicolon": fmt.Sprintf(plain, secret+"\t\t; rotated"),
		"upper case":         strings.ReplaceAll(text, "aws_secret_access_key", "AWS_SECRET_ACCESS_KEY"),
		"carriage returns":   strings.ReplaceAll(text, "\n", "\r"),
		"UTF-16":             string(wide),
	} {
		got, err := secretOf(Options{Credentials: writeFile(t, filepath.Join(home, "file"), text)})
		require.NoError(t, err, name)
		require.Equal(t, secret, got, name)
	}
}

func TestProfilesInConfigFile(t *testing.T) {
	home := ClearEnvironment(t)
	output := writeFile(t, filepath.Join(home, "output"), `{"Version": 1, "AccessKeyId": "id", "SecretAccessKey": "from the process"}`)
	writeFile(t, filepath.Join(home, ".aws", "credentials"), "[other]\naws_access_key_id = id\naws_secret_access_key = other\n")
	writeFile(t, filepath.Join(home, ".aws", "config"), "[profile keys]\naws_access_key_id = id\naws_secret_access_key = from the file\n"+
		"[profile process]\ncredential_process = cat "+output+"\n[profile role]\nrole_arn = arn:aws:iam::111122223333:role/a\nsource_profile = keys\n")
	for profile, want := range map[string]string{"keys": "from the file", "process": "from the process", "role": "has role_arn", "none": "has no section [none]"} {
		t.Setenv("AWS_PROFILE", profile)
		secret, err := secretOf(Options{})
		require.Contains(t, fmt.Sprint(secret, err), want)
	}
}

func TestRotatedKeysTakeEffect(t *testing.T) {
	home := ClearEnvironment(t)
	file, dir := filepath.Join(home, "file"), filepath.Join(home, "secret")
	for path, write := range map[string]func(secret string){
		file: func(secret string) {
			writeFile(t, file, "[default]\naws_access_key_id = id\naws_secret_access_key = "+secret)
		},
		dir: func(secret string) {
			writeFile(t, filepath.Join(dir, "AWS_ACCESS_KEY_ID"), "id\n")
			writeFile(t, filepath.Join(dir, "AWS_SECRET_ACCESS_KEY"), secret+"\n")
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			write("first")
			creds, _, err := findCredentials(Options{Credentials: path})
			require.NoError(t, err)
			for _, secret := range []string{"first", "second", ""} {
				write(secret)
				time.Sleep(2 * rereadInterval)
				v, err := creds.GetWithContext(nil)
				require.Equal(t, secret == "", err != nil, "%v", err)
				require.Equal(t, secret, v.SecretAccessKey)
			}
		})
	}
}

// The variables of a web identity select the role, and the request to STS trusts AWS_CA_BUNDLE.
func TestWebIdentity(t *testing.T) {
	home := ClearEnvironment(t)
	sts := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleWithWebIdentityResult><Credentials>`+
			`<AccessKeyId>id</AccessKeyId><SecretAccessKey>temporary</SecretAccessKey><Expiration>2199-01-01T00:00:00Z</Expiration>`+
			`</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`)
	}))
	defer sts.Close()
	t.Setenv("AWS_ENDPOINT_URL_STS", sts.URL)
	t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", writeFile(t, filepath.Join(home, "token"), "token"))

	c, err := New(Options{URL: "s3://images", Endpoint: sts.URL, Region: "us-east-1"})
	require.NoError(t, err)
	err = c.Put(t.Context(), "a", nil)
	require.ErrorIs(t, err, ErrUnavailable)
	require.Regexp(t, "^cannot obtain the credentials of the cloud role .*certificate", err.Error())

	authority := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: sts.Certificate().Raw})
	t.Setenv("AWS_CA_BUNDLE", writeFile(t, filepath.Join(home, "ca.pem"), string(authority)))
	secret, err := secretOf(Options{})
	require.NoError(t, err)
	require.Equal(t, "temporary", secret)
}

// The role of an instance is used only on request, and only if there are no keys. This test
// retrieves no credentials, because that would query the metadata service.
func TestRoleByDefault(t *testing.T) {
	ClearEnvironment(t)
	_, _, err := findCredentials(Options{})
	require.ErrorIs(t, err, ErrNoCredentials)
	_, source, err := findCredentials(Options{RoleByDefault: true})
	require.NoError(t, err)
	require.Equal(t, "the cloud role", source)

	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "s3cr3t")
	_, source, err = findCredentials(Options{RoleByDefault: true})
	require.NoError(t, err)
	require.Contains(t, source, "AWS_ACCESS_KEY_ID")
}

// failingIssuer issues credentials for an hour once, and always wants to renew them.
type failingIssuer struct {
	credentials.Provider
	calls int
}

func (*failingIssuer) IsExpired() bool { return true }

func (p *failingIssuer) RetrieveWithCredContext(*credentials.CredContext) (credentials.Value, error) {
	p.calls++
	if p.calls > 1 {
		return credentials.Value{}, errors.New("the issuer is down")
	}
	return credentials.Value{AccessKeyID: "id", Expiration: time.Now().Add(time.Hour)}, nil
}

func TestFailedRenewalKeepsValidCredentials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issuer := new(failingIssuer)
		creds := credentials.New(&role{source: issuer})
		for range 10 {
			v, err := creds.GetWithContext(nil)
			require.NoError(t, err)
			require.Equal(t, "id", v.AccessKeyID)
		}
		require.Equal(t, 2, issuer.calls)
		time.Sleep(time.Hour)
		_, err := creds.GetWithContext(nil)
		require.ErrorContains(t, err, "the issuer is down")
	})
}

func TestSTSEndpoint(t *testing.T) {
	ClearEnvironment(t)
	t.Setenv("AWS_ENDPOINT_URL", "https://s3.example.test")
	for region, want := range map[string]string{"eu-west-1": "", "eusc-de-east-1": "https://sts.eusc-de-east-1.amazonaws.eu"} {
		t.Setenv("AWS_REGION", region)
		require.Equal(t, want, stsEndpoint())
	}
}
