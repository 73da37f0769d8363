"""Errors for rejected calls: missing permissions, or invalid user and role changes."""

from miniet.errors import RequestError

# Errors of authentication and authorization.


class NoUserError(RequestError):
    """The call has no user, or the new user has no name. Log in, or send a name."""


class InvalidTokenError(RequestError):
    """The token is unknown or has expired. Log in again."""


class OldAuthRevisionError(RequestError):
    """Users or roles have changed since the token was checked. Log in again."""


class PermissionDeniedError(RequestError):
    """The user lacks permission for this call. Request a role that grants it."""


class AuthenticationFailedError(RequestError):
    """There is no such user, or the password is wrong."""


class PasswordForbiddenError(RequestError):
    """The user has no password and logs in with a certificate."""


class VerifyOnlyKeyError(RequestError):
    """The server has only a public key, so it can verify tokens but not sign them."""


class AuthNotEnabledError(RequestError):
    """Authentication is off, so there are no tokens. Call without one."""


# Errors for invalid changes to users and roles.


class RootUserMissingError(RequestError):
    """Authentication needs a user `root`. Add it first."""


class RootRoleMissingError(RequestError):
    """The user `root` needs the role `root`. Grant it first."""


class InvalidManagementError(RequestError):
    """The change would lock out `root`, or the permission's key range is invalid."""


class UserExistsError(RequestError):
    """A user with this name already exists."""


class UserNotFoundError(RequestError):
    """There is no user with this name."""


class RoleEmptyError(RequestError):
    """The new role has no name."""


class RoleExistsError(RequestError):
    """A role with this name already exists."""


class RoleNotFoundError(RequestError):
    """There is no role with this name."""


class RoleNotGrantedError(RequestError):
    """The user does not have this role."""


class PermissionMissingError(RequestError):
    """The request to grant a permission has no permission."""


class PermissionNotGrantedError(RequestError):
    """The role has no permission for exactly this key and range end."""
