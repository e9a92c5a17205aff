"""What the kubelet derives from a pod's spec: its environment, and the files in its volumes."""

import os
import re
import shutil
import tempfile
from pathlib import Path


def field(pod, path):
    kind, key = re.fullmatch(r"metadata\.(\w+)(?:\['(.+)'\])?", path).groups()
    return pod["metadata"][kind][key] if key else pod["metadata"][kind]


def expand(text, variables):
    """Replace $(NAME) by a known variable's value, and $$ by $."""
    return re.sub(r"\$\$|\$\((\w+)\)", lambda m: variables.get(m[1], m[0]) if m[1] else "$", text)


def environment(namespace, pod):
    (container,) = pod["spec"]["containers"]
    variables = {}
    for source in container.get("envFrom", ()):
        if "secretRef" in source:
            variables |= namespace.secret(source["secretRef"]["name"])
        else:
            variables |= namespace.get("configmaps", source["configMapRef"]["name"])["data"]
    for variable in container.get("env", ()):
        match variable:
            case {"valueFrom": {"fieldRef": {"fieldPath": path}}}:
                value = field(pod, path)
            case {"valueFrom": {"configMapKeyRef": {"name": name, "key": key}}}:
                value = namespace.get("configmaps", name)["data"][key]
            case _:
                value = expand(variable["value"], variables)
        variables[variable["name"]] = value
    return variables


def files(namespace, pod, volume):
    """Return the text of each file in a volume, or in one source of a projected volume."""
    match volume:
        case {"secret": source}:
            return _selected(namespace.secret(source["secretName"]), source)
        case {"configMap": source}:
            return _selected(namespace.get("configmaps", source["name"])["data"], source)
        case {"downwardAPI": {"items": items}}:
            return {item["path"]: field(pod, item["fieldRef"]["fieldPath"]) for item in items}
        case {"projected": {"sources": sources}}:
            return {k: v for source in sources for k, v in files(namespace, pod, source).items()}
        case {"serviceAccountToken": source}:
            audiences = [source["audience"]] if "audience" in source else []
            request = {"spec": {"audiences": audiences}}
            account = pod["spec"]["serviceAccountName"]
            answer = namespace.create(f"serviceaccounts/{account}/token", request)
            return {source["path"]: answer["status"]["token"]}
    raise NotImplementedError(volume)


def _selected(data, source):
    return {i["path"]: data[i["key"]] for i in source["items"]} if "items" in source else data


def project(folder, texts, mode, group):
    """Write files as the kubelet does: each is a link through `..data`, a link that is replaced atomically."""
    data = folder / "..data"
    old = data.resolve() if data.exists() else None
    if old and texts == {path.name: path.read_text() for path in old.iterdir()}:
        return
    new = Path(tempfile.mkdtemp(prefix="..", dir=folder))
    new.chmod(0o755)
    for name, text in texts.items():
        (new / name).write_text(text)
        (new / name).chmod(mode)
        os.chown(new / name, 0, group)
        if not (folder / name).is_symlink():
            (folder / name).symlink_to(f"..data/{name}")
    (folder / "..data_tmp").symlink_to(new.name)
    (folder / "..data_tmp").replace(data)
    if old:
        shutil.rmtree(old)


def provision(folder, group):
    """Make a folder look like a new ext4 volume after the kubelet has applied fsGroup."""
    if not folder.exists():
        (folder / "lost+found").mkdir(parents=True, mode=0o700)
        os.chown(folder, 0, group)
        folder.chmod(0o2775)
