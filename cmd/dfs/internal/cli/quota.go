package cli

import "dfs/client"

// AddQuotaFields adds a quota to a line of --json. A limit that is not set is -1, and the use is
// given only for a directory that has a limit.
func AddQuotaFields(line map[string]any, q client.Quota) map[string]any {
	line["name_limit"], line["space_limit_bytes"] = q.NameLimit, q.SpaceLimit
	if q.IsSet() {
		line["names_used"], line["space_used_bytes"], line["counting"] = q.Names, q.Space, q.Counting
	}
	return line
}
