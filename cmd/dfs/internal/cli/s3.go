package cli

import (
	"fmt"

	"dfs/internal/wording"
)

// S3Access is what an S3 client needs.
type S3Access struct {
	Endpoint string `json:"endpoint,omitempty"`
	KeyID    string `json:"access_key_id"`
	Secret   string `json:"secret_access_key"`
	CABundle string `json:"ca_bundle,omitempty"`
}

// Exports returns the shell commands that configure an S3 client, each after indent.
func (a *S3Access) Exports(indent string) (text string) {
	for _, v := range [][2]string{
		{"AWS_ENDPOINT_URL", a.Endpoint}, {"AWS_ACCESS_KEY_ID", a.KeyID}, {"AWS_SECRET_ACCESS_KEY", a.Secret}, {"AWS_CA_BUNDLE", a.CABundle},
	} {
		if v[1] != "" {
			text += fmt.Sprintf("%sexport %s=%s\n", indent, v[0], wording.Quote(v[1]))
		}
	}
	return text
}
