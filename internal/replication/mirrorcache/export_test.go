package mirrorcache

import "context"

func (c *Cache) StorePulls(ctx context.Context) error { return c.storePulls(ctx) }

func (c *Cache) Enforce(ctx context.Context) error { return c.enforce(ctx) }

func (c *Cache) Free(ctx context.Context, bytes int64) error { return c.free(ctx, bytes) }
