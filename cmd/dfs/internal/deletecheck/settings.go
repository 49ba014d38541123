package deletecheck

import (
	"context"

	"dfs/client"
)

// SettingOf names a setting that the deletion of a directory would destroy, or returns "".
func SettingOf(ctx context.Context, c *client.Client, dir string) (string, error) {
	sums, _, err := c.Sums(ctx, dir)
	if err != nil {
		return "", err
	}
	if sums.Quota.IsSet() {
		return "quota", nil
	}
	if p, err := c.Admin().PolicyAt(ctx, dir); p == nil || p.Inherited {
		return "", err
	}
	return "storage policy", nil
}
