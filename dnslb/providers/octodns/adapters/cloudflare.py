"""Preserves the proxy setting, comments and tags of Cloudflare records.

The octoDNS class gives every record of an RRset the attributes of the first one, rewrites unchanged
records with PUT (which resets all omitted fields), and creates new RRsets unproxied. The class
still decides which records to create, update and delete; the adapter corrects each request.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Any

from dnslb.model.balancers.loadbalancer import address_of
from dnslb.model.cname import MANAGED_RTYPES
from dnslb.providers.common.service_zone import RRsetEdit, ZoneContents
from dnslb.providers.octodns.adapters.common.adapter import Adapter, ApiAttributes
from dnslb.providers.octodns.zone_conversion import absolute_name

AUTO_TTL_API_VALUE = 1
AUTO_TTL_S = 300
"""Cloudflare's API value for the TTL "Auto", and the TTL that its name servers return for it."""
_ATTRIBUTE_FIELDS = ("comment", "tags", "settings")

type ApiRecord = dict[str, Any]


class CloudflareAdapter(Adapter):
    def __init__(self, octodns_provider: Any) -> None:
        super().__init__(octodns_provider)
        self._records: dict[str, ApiRecord] = {}
        """The A, AAAA and CNAME records at managed names, by id; kept up to date during a write."""
        self._proxied_names: set[str] = set()
        self._paused_zone_ids: set[str] = set()
        self._original_request = self.patch_method(octodns_provider, "_try_request", self._request)
        # Delete last: deleting first would briefly empty a name that moves between IPv4 and IPv6.
        self.patch_method(octodns_provider, "_change_keyer", lambda change: change.new is None)

    def add_hidden_details(
        self, zone: Any, names: Collection[str], contents: ZoneContents
    ) -> ZoneContents:
        for record in self.provider.zone_records(zone):
            if record.get("type") in MANAGED_RTYPES:
                name = absolute_name(zone.hostname_from_fqdn(record["name"]), zone.name.rstrip("."))
                if name in names:
                    self._records[record["id"]] = {**record, "name": name}
                    self.attributes[name, _address(record)] = _attributes(record)
                    if record.get("proxied"):
                        # One proxied record makes Cloudflare proxy all addresses of the name.
                        self._proxied_names.add(name)
        zone_id = self.provider.zones.get(zone.name, {}).get("id")
        return replace(
            contents,
            # With pagerules = true, octoDNS presents page rules as URLFWD records; ignore them.
            records=[record for record in contents.records if record.rtype != "URLFWD"],
            proxied=frozenset(name for name in names if self._is_proxied(name)),
            is_proxy_paused=zone_id in self._paused_zone_ids,
        )

    def adjust_record_data(self, edit: RRsetEdit, data: dict[str, Any]) -> None:
        name = edit.key.name
        if edit.proxied and not any(record["name"] == name for record in self._records.values()):
            self._proxied_names.add(name)
        if edit.ttl != AUTO_TTL_S and not self._is_proxied(name):
            # Remove the "Auto" TTL flag, or octoDNS would keep it and ignore the configured TTL.
            data.get("octodns", {}).get("cloudflare", {}).pop("auto-ttl", None)

    def _is_proxied(self, name: str) -> bool:
        return name in self._proxied_names

    def _request(self, method: str, path: str, **options: Any) -> Any:
        request_body = options.get("data") or {}
        record = self._records.get(path.rpartition("/")[2])
        if method == "POST" and request_body.get("type") in MANAGED_RTYPES:
            return self._create_record(path, request_body)
        if method == "PUT" and record is not None:
            return self._update_record(path, record, request_body)
        if method == "DELETE" and record is not None:
            self._transfer_proxy_flag(path.rpartition("/")[0], record)
            del self._records[record["id"]]
        response = self._original_request(method, path, **options)
        if (method, path) == ("GET", "/zones"):
            # The class lists the zones for every read, but discards this field.
            self._paused_zone_ids |= {z["id"] for z in response["result"] if z.get("paused")}
        return response

    def _create_record(self, path: str, body: ApiRecord) -> Any:
        name = body["name"]
        new_record = {key: value for key, value in body.items() if key not in _ATTRIBUTE_FIELDS}
        new_record |= _attributes(self.attributes_of(name, _address(body)) or {})
        if self._is_proxied(name):
            new_record |= {"proxied": True, "ttl": AUTO_TTL_API_VALUE}
        response = self._original_request("POST", path, data=new_record)
        self._records[response["result"]["id"]] = {**new_record, "id": response["result"]["id"]}
        return response

    def _update_record(self, path: str, record: ApiRecord, body: ApiRecord) -> Any:
        """PATCH only the changed fields of a record.

        If the record gets another address, it also gets the comment, tags and settings that this
        address last had, if they are known.
        """
        new_fields: ApiRecord = {} if record.get("proxied") else {"ttl": body["ttl"]}
        if _address(body) != _address(record):
            new_fields["content"] = body["content"]
            if (attributes := self.attributes_of(record["name"], _address(body))) is not None:
                defaults = {"comment": "", "tags": [], "settings": _disabled_settings(record)}
                new_fields |= {key: defaults[key] for key in _attributes(record)}
                new_fields |= _attributes(attributes)
        patch = {key: value for key, value in new_fields.items() if record.get(key) != value}
        record |= patch
        return self._original_request("PATCH", path, data=patch) if patch else None

    def _transfer_proxy_flag(self, collection_path: str, old_record: ApiRecord) -> None:
        """Keep a name behind Cloudflare's proxy when its only proxied record is about to be
        deleted, by marking another of its records as proxied.
        """
        name_records = (r for r in self._records.values() if r["name"] == old_record["name"])
        siblings = [record for record in name_records if record is not old_record]
        if old_record.get("proxied") and siblings and not any(r.get("proxied") for r in siblings):
            patch = {"proxied": True, "ttl": AUTO_TTL_API_VALUE}
            self._original_request("PATCH", f"{collection_path}/{siblings[0]['id']}", data=patch)
            siblings[0] |= patch


def _address(record: ApiRecord) -> str:
    content = str(record["content"])
    return address_of(content, record["type"]) or content


def _attributes(record: Mapping[str, Any]) -> ApiAttributes:
    """Return a record's attributes, without those that only the native provider stores."""
    return {key: record[key] for key in _ATTRIBUTE_FIELDS if record.get(key)}


def _disabled_settings(record: ApiRecord) -> dict[str, bool]:
    return dict.fromkeys(record.get("settings") or (), False)
