package driverfs

import "context"

// InitTrash writes the trash's cursor if no file has ever been stored, so that no scan of the trash
// looks up every hour since timescale.Epoch. Any other store gets its cursor from EmptyTrash,
// because it may have trash from any time.
func (fs *FS) InitTrash(ctx context.Context) error {
	root, err := fs.ReadJournal(ctx, "/")
	if err != nil {
		return err
	}
	if len(root.Names) > 0 || root.Newest() != 0 {
		return nil
	}
	return fs.store.InitTrash(ctx)
}
