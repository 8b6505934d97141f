/** Returns the file name of the addon for this operating system and processor. */
export function addonName(): string {
  return `id-discovery.${process.platform}-${process.arch}.node`;
}

/** Returns the name of the package with this platform's addon, as napi-rs forms it. */
export function addonPackage(): string {
  const abis: Record<string, string> = { linux: "-gnu", win32: "-msvc" };
  return `id-discovery-${process.platform}-${process.arch}${abis[process.platform] ?? ""}`;
}
