package master

import (
	"context"
	"crypto/rand"

	"dfs/internal/auth"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file provides the secret from which a leader derives permits. Clients keep the permits of
// their open files, so every leader must have the same secret, also after a restore.

// permitSecretName names the secret of a cluster without a CA among the records of settings. It is
// none of settings.Values, so no call shows or changes it. Masters of earlier releases replicate
// such a record and ignore it, so permits stay valid throughout a rolling upgrade.
const permitSecretName = "permit_secret"

// permitSecret returns the secret in a state, or "" if there is none yet.
func permitSecret(v *fsm.View) (string, error) {
	records, err := v.Settings()
	return records[permitSecretName].GetValue(), err
}

// ensurePermitSecret commits a random secret if the cluster has neither that nor a CA.
func (m *Master) ensurePermitSecret(ctx context.Context) error {
	if m.authority != nil {
		return nil
	}
	v, err := m.fsm.View()
	if err != nil {
		return err
	}
	secret, err := permitSecret(v)
	v.Close()
	if err != nil || secret != "" {
		return err
	}
	change := &dfsv1.SettingsCommand_Change{Name: permitSecretName, Record: &dfsv1.SettingRecord{Value: rand.Text()}}
	return m.group.ProposeFirst(ctx, &dfsv1.Command{Op: &dfsv1.Command_Settings{Settings: &dfsv1.SettingsCommand{
		Changes: []*dfsv1.SettingsCommand_Change{change},
	}}})
}

// permits returns the issuer of a term's permits. v must be from after ensurePermitSecret.
func (m *Master) permits(v *fsm.View) (*auth.Permits, error) {
	if m.authority != nil {
		return m.authority.Permits, nil
	}
	secret, err := permitSecret(v)
	if err != nil {
		return nil, err
	}
	return auth.PermitsFromSecret(secret), nil
}
