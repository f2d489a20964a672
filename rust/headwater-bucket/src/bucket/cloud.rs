//! The three clouds: their URLs, and what their users should do about an error.

/// A protocol of object stores. Other vendors also serve that of S3.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cloud {
    Aws,
    Azure,
    Google,
}

impl Cloud {
    pub(super) const ALL: [Self; 3] = [Self::Aws, Self::Azure, Self::Google];

    /// Returns the cloud of a URL, and the text after its scheme.
    pub(super) fn of_url(url: &str) -> Option<(Self, &str)> {
        match url.split_once("://")? {
            ("s3" | "s3a", rest) => Some((Self::Aws, rest)),
            ("az" | "azure" | "abfs" | "abfss" | "wasbs", rest) => Some((Self::Azure, rest)),
            ("gs" | "gcs", rest) => Some((Self::Google, rest)),
            _ => None,
        }
    }

    /// Returns the name of its login, and of the extra with its library.
    pub(super) fn name(self) -> &'static str {
        self.prefix().trim_end_matches('_')
    }

    /// Returns the start of its variables and options.
    pub(super) fn prefix(self) -> &'static str {
        match self {
            Self::Aws => "aws_",
            Self::Azure => "azure_",
            Self::Google => "google_",
        }
    }

    pub(super) fn url_hint(self) -> &'static str {
        match self {
            Self::Aws => "write `s3://BUCKET/PREFIX`",
            Self::Azure => {
                "write `az://CONTAINER/PREFIX` or `abfss://CONTAINER@ACCOUNT.dfs.core.windows.net/PREFIX`; a SAS \
                 belongs in AZURE_STORAGE_SAS_TOKEN"
            }
            Self::Google => "write `gs://BUCKET/PREFIX`",
        }
    }

    pub(super) fn options_hint(self) -> &'static str {
        match self {
            Self::Aws => {
                "the usual ones for S3 are access_key_id, secret_access_key, session_token, profile, region, \
                 endpoint_url and ca_bundle"
            }
            Self::Azure => {
                "the usual ones for Azure are account_name, account_key, sas_token, connection_string, tenant_id, \
                 client_id, client_secret, endpoint and ca_bundle"
            }
            Self::Google => {
                "the usual ones for Google Cloud are service_account, service_account_key, bearer_token, base_url \
                 and ca_bundle"
            }
        }
    }

    pub(super) fn endpoint_variable(self) -> &'static str {
        match self {
            Self::Aws => "AWS_ENDPOINT_URL",
            Self::Azure => "AZURE_STORAGE_ENDPOINT",
            Self::Google => "GOOGLE_BASE_URL",
        }
    }

    pub(super) fn ca_variable(self) -> &'static str {
        match self {
            Self::Aws => "AWS_CA_BUNDLE",
            // The command-line tools of both clouds read it.
            Self::Azure | Self::Google => "REQUESTS_CA_BUNDLE",
        }
    }

    pub(super) fn login_hint(self) -> &'static str {
        match self {
            Self::Aws => "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE",
            Self::Azure => {
                "run `az login`, or set AZURE_STORAGE_ACCOUNT_KEY, AZURE_STORAGE_SAS_TOKEN, or AZURE_TENANT_ID, \
                 AZURE_CLIENT_ID and AZURE_CLIENT_SECRET"
            }
            Self::Google => {
                "run `gcloud auth application-default login`, or set GOOGLE_APPLICATION_CREDENTIALS"
            }
        }
    }

    /// Returns the hint for the code in an error document.
    pub(super) fn hint(self, code: &str) -> &'static str {
        match (self, code) {
            (Self::Aws, "NoSuchBucket") => "create the bucket, or check its name and AWS_ENDPOINT_URL",
            (_, "NoSuchBucket") => "create the bucket, or check its name",
            (_, "ContainerNotFound" | "FilesystemNotFound") => {
                "create the container, or check its name and that of the account"
            }
            (Self::Aws, "AccessDenied") => {
                "reading needs s3:ListBucket and s3:GetObject, writing also s3:PutObject and s3:DeleteObject; if the \
                 bucket demands encryption, set AWS_SERVER_SIDE_ENCRYPTION"
            }
            (Self::Google, "AccessDenied") => {
                "reading needs the role Storage Object Viewer, and writing Storage Object User"
            }
            (_, "AuthorizationPermissionMismatch" | "AuthorizationResourceTypeMismatch") => {
                "reading needs the role Storage Blob Data Reader, and writing Storage Blob Data Contributor; a SAS \
                 needs the permissions `rl` or `rwdl` for the container"
            }
            (_, "AuthorizationFailure") => "check the key or the SAS, and the network rules of the account",
            (_, "KeyBasedAuthenticationNotPermitted") => {
                "remove the key or the SAS, and log in with Entra ID"
            }
            (_, "NotImplemented") => "use a store that supports conditional writes",
            (_, "XMinioStorageFull" | "QuotaExceeded") => "free some space there, and try again",
            (_, "BlobImmutableDueToPolicy" | "BlobImmutableDueToLegalHold" | "RetentionPolicyNotMet") => {
                "use a location in which objects may be replaced and deleted"
            }
            (Self::Aws, _) => {
                "check AWS_ENDPOINT_URL, AWS_REGION, and AWS_PROFILE or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
            }
            (Self::Azure, _) => "check the name of the account and the login, which may have expired",
            (Self::Google, _) => "check the login, which may have expired",
        }
    }
}
