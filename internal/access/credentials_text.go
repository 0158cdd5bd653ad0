package access

import "lockd/internal/redact"

// HideSecrets is redact.Secrets, which new code calls directly.
func HideSecrets(text string) string { return redact.Secrets(text) }

// HideCredentials is redact.Secrets, which new code calls directly.
func HideCredentials(text string) string { return redact.Secrets(text) }
