package config

import "time"

// Login holds the credentials for another registry. The configuration sections proxy, mirror, and
// follow all use these keys.
type Login struct {
	Username string
	Password string
	// PasswordFile is the path of a file that contains the password. The file is read again for
	// each request.
	PasswordFile string `is:"path"`
	Exec         *struct {
		Command  string
		Lifetime *time.Duration // how long the password from Command is reused; nil means until it is refused
	}
}

// HasLogin reports whether credentials are configured.
func (l *Login) HasLogin() bool {
	return l.Username+l.Password+l.PasswordFile != "" || l.Exec != nil
}
