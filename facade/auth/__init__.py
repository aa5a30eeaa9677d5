"""Authentication and authorization of clients.

`access` turns the credentials of a request into a *principal*: a token, sent as such or inside a session `cookie`, or
a user whom a proxy has signed in (`sso`). A principal has *scopes*, such as read or write, and may be limited to some
topics. The valid tokens are those of the token file, plus those added to the cluster, minus those revoked there
(`cluster_token_sync`). A cookie is valid until its user signs out (`sign_outs`). A host without tokens recognises its
owner by the account of the connection (`local_accounts`). Independently of credentials, `cross_site_protection` keeps
the pages of other sites from using the facade.

An adapter may have credentials of its own, which its routes check (`Route.authenticate`).
"""
