"""The versions that `make test-oldest` installs."""

import pytest
from oldest_versions import pins


def test_what_users_install_is_pinned_to_its_lower_bound() -> None:
    project = {
        "dependencies": ["a_b>=1.2,<2", "c-d[x,y]>=3", "e==0.2.0"],
        "optional-dependencies": {"traces": ["f>=1.43"], "dev": ["g>=1", "h"]},
    }
    assert pins(project) == ["a_b==1.2", "c-d==3", "e==0.2.0", "f==1.43"]


@pytest.mark.parametrize("requirement", ["a", "a<2", "a>1"])
def test_a_dependency_without_a_lower_bound_is_refused(requirement: str) -> None:
    with pytest.raises(ValueError, match="has no lower bound"):
        pins({"dependencies": [requirement], "optional-dependencies": {}})
