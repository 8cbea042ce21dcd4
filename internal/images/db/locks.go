package db

import "context"

// Lock locks a key, and waits while another request of this process has locked the same key. The
// caller must call unlock if err is nil.
func (db *DB) Lock(ctx context.Context, key string) (unlock func(), err error) {
	return db.locks.Lock(ctx, key)
}
