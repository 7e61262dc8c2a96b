import { expect, it, onTestFinished, vi } from 'vitest';
import { nameLookup } from './name-lookup.ts';
import { createOtlpExporter } from './otlp-exporter.ts';

it("looks up the collector with our own resolver, outside libuv's thread pool", async () => {
  const addresses = vi.spyOn(nameLookup, 'addresses').mockRejectedValue(new Error('no such host'));
  const exporter = createOtlpExporter('localhost:1', 20_000);
  onTestFinished(() => {
    addresses.mockRestore();
    exporter.close();
  });
  await expect(exporter.export(Buffer.of())).rejects.toThrow('no such host');
});
